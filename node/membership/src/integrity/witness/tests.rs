use super::*;
use weir_config::Config;
use weir_env::time::Instant;
use weir_raft::PeerIdentity;
use weir_store::WalOptions;

#[test]
fn evidence_is_an_optional_suffix_of_a_request() {
    let plain = codec::encode(&Request { seen: None });
    assert!(codec::decode::<RequestWithEvidence>(&plain).is_err());
    let request = RequestWithEvidence { request: Request { seen: None }, evidence: Evidence::default() };
    let extended = codec::encode(&request);
    assert!(extended.starts_with(&plain) && codec::decode::<Request>(&extended).is_ok());
}

#[tokio::test]
async fn a_call_without_evidence_does_not_end_the_wait_at_start() {
    let (temp, env) = (tempfile::tempdir().unwrap(), Env::system());
    let dir = Arc::new(DataDir::claim(&env, temp.path()).unwrap());
    dir.identity(&Config::default()).unwrap();
    let wal = Wal::open(&env, &temp.path().join("wal"), WalOptions::default()).await.unwrap();
    // No peer has an address, so every call to one fails.
    let peers = Peers::new(env.clone(), 1, PeerIdentity::default());
    let witness = Witness::open(env, dir, wal, peers, Registry::new(), Box::new(|why| panic!("{why}")));

    witness.serve(2, &codec::encode(&Request { seen: None })).unwrap();
    let began = Instant::now();
    assert!(witness.hear_from(2).await.is_none());
    assert!(began.elapsed() >= CALLS_AWAITED_FOR);

    let request = RequestWithEvidence { request: Request { seen: None }, evidence: Evidence::default() };
    witness.serve(3, &codec::encode(&request)).unwrap();
    assert_eq!(Vec::from_iter(witness.received.borrow().keys().copied()), [3]);
}
