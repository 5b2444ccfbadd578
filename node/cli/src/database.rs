//! Connects the client to a database through any port of any node.
//!
//! Databases 1 to 15 are served on plain ports, which the slot map does not list. A client port serves them only to Weir's
//! tools, and not in older releases.

use crate::connection::{Connection, Connector, Failure};
use crate::endpoint::Endpoint;
use anyhow::ensure;
use std::time::Duration;
use weir_client::{Client, Options};
use weir_resp::{ErrorKind, Value, encode_command};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a client that knows the other nodes, if the user may list them.
pub(crate) async fn connect(endpoint: Endpoint, database: u8, options: Options) -> anyhow::Result<Client> {
    let (address, tls) = (endpoint.address.clone(), endpoint.tls.is_some());
    let mut connection = Connector::new(endpoint)?.connect(&address).await?;
    let mut addresses = Vec::new();
    if database == 0 {
        match request(&mut connection, &["CLUSTER", "SLOTS"]).await {
            Ok(_) => return Ok(Client::connect_with([address], options).await?),
            // This is a plain port, or the user may not read the slot map.
            Err(failure) if !failure.is_transient() => addresses.push(address.clone()),
            Err(failure) => return Err(failure.into()),
        }
    } else {
        request(&mut connection, &["HELLO", "2", "SETNAME", weir_admin::TOOL_NAME]).await?;
        match request(&mut connection, &["SELECT", &database.to_string()]).await {
            Ok(_) => addresses.push(address.clone()),
            Err(Failure::Reply(ErrorKind::ClusterMode, _)) => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    let listed = request(&mut connection, &["WEIR", "PLAINPORTS"]).await;
    if let Ok(Value::Array(urls)) = &listed {
        // A password that was meant for TLS is never sent in plaintext.
        let scheme = if tls { "rediss://" } else { "redis://" };
        let urls = urls.iter().filter_map(|url| str::from_utf8(url.bytes()?).ok());
        addresses.extend(urls.filter_map(|url| url.strip_prefix(scheme)).map(str::to_owned));
    }
    ensure!(
        !addresses.is_empty(),
        "{address} runs an older release, which serves database {database} only on plain ports: {}",
        match listed {
            Ok(Value::Array(urls)) if urls.is_empty() => "start a node with --plain-port".to_owned(),
            Ok(_) => format!("pass the --url of one, {} TLS", if tls { "without" } else { "with" }),
            Err(failure) => format!("pass the --url of one (cannot list them: {failure})"),
        }
    );
    Ok(Client::connect_with(addresses, options.discovery(false).database(database)).await?)
}

pub(crate) async fn request(
    connection: &mut Connection,
    command: &[impl AsRef<[u8]>],
) -> Result<Value, Failure> {
    let mut request = Vec::new();
    encode_command(command, &mut request);
    connection.request(&request, TIMEOUT).await
}
