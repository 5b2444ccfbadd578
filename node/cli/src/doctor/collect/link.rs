//! A connection whose failures become gaps in the facts.

use crate::connection::{Connection, Connector, Failure};
use crate::doctor::facts::{Fields, parse_info};
use crate::doctor::gap::{Fact, Gap};
use bytes::Bytes;
use std::time::Duration;
use weir_client::FromValue;
use weir_resp::{Value, encode_command};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Once it is broken, every call fails at once, so that a node that hangs costs one timeout.
pub(super) struct Link(pub(super) Fact<Connection>);

impl Link {
    pub(super) async fn open(connector: &Connector, address: &str) -> Link {
        Link(connector.connect(address).await.map_err(Gap::from))
    }

    /// `words` is the start of the command, separated by spaces.
    pub(super) async fn call<T: FromValue>(&mut self, words: &str, rest: &[&[u8]]) -> Fact<T> {
        let args: Vec<&[u8]> = words.split(' ').map(str::as_bytes).chain(rest.iter().copied()).collect();
        let mut request = Vec::new();
        encode_command(&args, &mut request);
        match self.0.as_mut().map_err(|why| why.clone())?.request(&request, REQUEST_TIMEOUT).await {
            Ok(reply) => {
                T::from_value(reply).map_err(|_| Gap::new(format!("cannot read the reply to {words}")))
            }
            Err(Failure::Unknown(why)) => {
                self.0 = Err(Gap::new(why.clone()));
                Err(Gap::new(why))
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Any user may send HELLO, so this fails only if later calls do too.
    pub(super) async fn use_real_database_numbers(&mut self) {
        let _ = self.call::<Value>("HELLO 2 SETNAME", &[weir_admin::TOOL_NAME.as_bytes()]).await;
    }

    pub(super) async fn info(&mut self, sections: &str) -> Fact<Fields> {
        let text: Bytes = self.call(&format!("INFO {sections}"), &[]).await?;
        Ok(parse_info(&String::from_utf8_lossy(&text)))
    }
}
