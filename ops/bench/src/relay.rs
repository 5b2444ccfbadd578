//! A TCP relay that delays all bytes by a fixed time in each direction, without limiting bandwidth.
//!
//! It uses threads, because tokio's timers have a granularity of one millisecond.

use std::io::{Read, Result, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES_MAX: usize = 64 << 10;
/// Chunks in flight per direction.
const CHUNKS_MAX: usize = 4096;

/// Stops listening when dropped. Its connections close when either side does.
#[derive(Debug)]
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    stopped: Arc<AtomicBool>,
}

impl Relay {
    pub(crate) fn start(from: SocketAddr, to: SocketAddr, one_way: Duration) -> Result<Relay> {
        let listener = TcpListener::bind(from)?;
        let relay = Relay { address: listener.local_addr()?, stopped: Arc::default() };
        let stopped = relay.stopped.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !stopped.load(SeqCst)) {
                // If the server is not up yet, the client sees a closed connection.
                _ = TcpStream::connect(to).and_then(|server| {
                    forward(client.try_clone()?, server.try_clone()?, one_way)?;
                    forward(server, client, one_way)
                });
            }
        });
        Ok(relay)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.stopped.store(true, SeqCst);
        // Wakes the accepting thread.
        _ = TcpStream::connect(self.address);
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        while let Ok(read @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..read].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
