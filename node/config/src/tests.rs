//! Tests of loading settings from all sources.

use crate::*;
use std::path::PathBuf;

fn sources(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Sources {
    let owned = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
    Sources {
        file: Some((PathBuf::from("weir.toml"), file.to_owned())),
        environment: owned(environment),
        flags: owned(flags),
    }
}

fn error(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> String {
    Config::load(&sources(file, environment, flags)).unwrap_err().0
}

#[test]
fn a_flag_wins_over_the_environment_over_the_file_over_the_default() {
    let file = "port = 1\nmaxclients = 1\ntimeout = 1\n";
    let env = [("port", "2"), ("maxclients", "2")];
    let config = Config::load(&sources(file, &env, &[("port", "3")])).unwrap();
    assert_eq!((config.port, config.maxclients, config.timeout, config.heartbeat_ms), (3, 2, 1, 100));
}

#[test]
fn the_manual_names_every_setting_once_and_explains_it() {
    let config = Config::default();
    let manual = manual();
    let keys: Vec<&str> = manual.iter().map(|s| s.key).collect();
    assert_eq!(keys, config.pairs().iter().map(|(k, _)| *k).collect::<Vec<_>>());
    for setting in &manual {
        assert!(!setting.help.is_empty(), "{} has no comment", setting.key);
    }
}

#[test]
fn an_unknown_key_is_named_with_its_line_and_the_nearest_key() {
    assert_eq!(
        error("port = 1\nmaxclient = 5\n", &[], &[]),
        "weir.toml line 2: unknown key `maxclient`; did you mean `maxclients`?"
    );
    assert_eq!(
        error("", &[("zzzzzzzzzzzz", "1")], &[]),
        "environment variable WEIR_ZZZZZZZZZZZZ: unknown key `zzzzzzzzzzzz`; `weir config` lists all keys"
    );
}

#[test]
fn a_wrong_value_is_blamed_on_the_place_it_came_from() {
    assert_eq!(
        error("\nport = \"x\"\n", &[], &[]),
        "weir.toml line 2, key port: expected a whole number, found `x`"
    );
    assert_eq!(
        error("port = true\n", &[], &[]),
        "weir.toml line 1, key port: expected integer, found boolean"
    );
    assert_eq!(
        error("", &[("port", "x")], &[]),
        "environment variable WEIR_PORT: expected a whole number, found `x`"
    );
    assert!(error("", &[], &[("port", "70000")]).starts_with("flag --port: "));
    assert!(
        error("durability = \"never\"\n", &[], &[])
            .starts_with("weir.toml line 1, key durability: unknown variant")
    );
    assert!(error("", &[], &[("cluster", "n1")]).starts_with("flag --cluster: `n1` is not NAME=HOST:PORT"));
    assert!(error("port = \n", &[], &[]).starts_with("weir.toml line 1: "));
    assert_eq!(
        error("", &[], &[("maxmemory", "12qb")]),
        "flag --maxmemory: expected a size such as 4096, 64mb or 1.5GiB, found `12qb`"
    );
    assert!(
        error("", &[], &[("cluster", "n1=h:70000")])
            .starts_with("flag --cluster: port of n1=h:70000 is out of range; choose 1..=45535")
    );
}

#[test]
fn values_that_let_nothing_through_are_refused_by_their_name() {
    for key in [
        "proto-max-args",
        "proto-max-bulk-len",
        "client-query-buffer-limit",
        "client-output-buffer-limit",
        "write-timeout-ms",
        "snapshot-log-bytes",
        "wal-segment-bytes",
        "heartbeat-ms",
        "batch-bytes-max",
    ] {
        let text = error("", &[], &[(key, "0")]);
        assert!(text.starts_with(&format!("{key} = 0 ")), "{key}: {text}");
    }
    assert!(error("", &[], &[("wal-segment-bytes", "4gb")]).contains("choose 65536 to 2147483648"));
}

#[test]
fn replica_ports_must_be_free_and_match_the_client_ports() {
    let refused = |flags: &[(&str, &str)]| error("", &[], flags);
    assert!(refused(&[("replica-port", "17001")]).starts_with("replica-port 17001 conflicts"));
    let same = [("replica-port", "7101"), ("tls-replica-port", "7101")];
    assert!(refused(&same).starts_with("tls-replica-port 7101 conflicts"));
    assert!(refused(&[("tls-replica-port", "7101")]).starts_with("tls-replica-port needs tls-port"));
    let plaintext = [("tls-port", "7001"), ("replica-port", "7101")];
    assert!(refused(&plaintext).starts_with("replica-port is unencrypted"));
}

#[test]
fn invalid_membership_settings_are_refused() {
    for seed in ["h", "7001", "h:0", "h:70000", ":1", "n1=h:1", "::1"] {
        assert!(error("", &[], &[("join", seed)]).contains("is not HOST:PORT"), "{seed}");
    }
    assert!(!error("", &[], &[("join", "redis://:hunter2@h:1")]).contains("hunter2"));
    assert!(error("", &[], &[("zone", "a\nb")]).starts_with(r#"zone "a\nb" is not valid"#));
    assert!(error("", &[], &[("peer-port", "7001")]).starts_with("peer-port 7001 is this node's client"));
}

#[test]
fn a_default_is_nobodys_choice() {
    let sources = sources("port = 1\n", &[("timeout", "2")], &[("shards", "3")]);
    let chosen = ["port", "timeout", "shards", "wal-segment-bytes"].map(|key| sources.sets(key));
    assert_eq!(chosen, [true, true, true, false]);
}

#[test]
fn only_variables_that_name_a_setting_are_taken() {
    let vars = [("WEIR_LOG_JSON", "true"), ("WEIR_SERVICE_HOST", "x"), ("HOME", "y"), ("WEIR_CONFIG", "z")];
    let (settings, others) =
        Sources::environment_of(vars.iter().map(|(name, value)| (name.to_string(), value.to_string())));
    assert_eq!(settings.into_iter().collect::<Vec<_>>(), [("log-json".to_owned(), "true".to_owned())]);
    assert_eq!(others, ["WEIR_SERVICE_HOST"]);
}

#[test]
fn sizes_take_a_suffix() {
    let config =
        Config::load(&sources("wal-segment-bytes = \"1mb\"\n", &[("maxmemory", "2gb")], &[])).unwrap();
    assert_eq!((config.wal_segment_bytes, config.maxmemory), (1 << 20, 2 << 30));
}

#[test]
fn start_says_what_is_missing() {
    let text =
        |flags: &[(&str, &str)]| Config::load(&sources("", &[], flags)).unwrap().check_start().unwrap_err().0;
    assert!(text(&[]).starts_with("--name is missing"));
    assert!(text(&[("name", "n1")]).starts_with("--dir is missing"));
    assert!(text(&[("name", "n1"), ("dir", "d")]).starts_with("--cluster is missing"));
    let list = ("cluster", "n1=h:7001,n2=h:7002");
    assert_eq!(
        text(&[("name", "n4"), ("dir", "d"), list]),
        "--name n4 is not in --cluster, which lists n1, n2; to add a node, use --join HOST:PORT"
    );
    let flags = [("name", "n2"), ("dir", "d"), list];
    let config = Config::load(&sources("", &[], &flags)).unwrap();
    assert_eq!(config.check_start(), Ok(()));
    assert_eq!(
        config.check_port().unwrap_err().0,
        "--port 7001 does not match --cluster, which lists n2=h:7002; behind a port mapping, add --advertise-port 7002"
    );
}

/// Loads one setting from the file, the environment and a flag, which must agree. Returns its value and the number
/// of warnings.
fn read(key: &str, text: &str) -> (String, usize) {
    let file = format!("{key} = {text:?}");
    let pair = [(key, text)];
    let [file, variable, flag] = [sources(&file, &[], &[]), sources("", &pair, &[]), sources("", &[], &pair)]
        .map(|sources| {
            let config = Config::load(&sources).unwrap();
            (config.pairs().into_iter().find(|(known, _)| *known == key).unwrap().1, config.warnings.len())
        });
    assert_eq!((&file, &variable), (&flag, &flag));
    flag
}

#[test]
fn every_source_accepts_the_usual_spellings() {
    for (key, texts, expected) in [
        ("maxmemory", &["1 GB", "1GiB", "1Gi", " 1024mb\r", "1.073741824e+09"][..], "1073741824"),
        ("maxmemory", &["1.5gb"], "1610612736"),
        ("maxmemory", &["1.1G", "1_100m"], "1100000000"),
        ("timeout", &["300", "5m", "5M", "5 min", "300s", "4m60s", "5 minutes"], "300"),
        ("write-timeout-ms", &["1.5s", "1500ms", "1500 milliseconds"], "1500"),
        ("clock-step-ms-max", &["2d", "48h"], "172800000"),
        ("slowlog-log-slower-than", &["10ms", "10000us"], "10000"),
        ("slowlog-log-slower-than", &["-1"], "-1"),
        ("maxclients", &["20k", "+20000"], "20000"),
        ("protected-mode", &["no", "No", "off", "0", "FALSE "], "false"),
        ("tls-auth-clients", &["false", "NO"], "no"),
        ("durability", &["EverySec"], "everysec"),
        ("log", &["warning", "WARN"], "warn"),
        ("log", &["notice", ""], "info"),
        ("log", &["weir_raft=debug", "info, weir-raft = debug,"], "info,weir_raft=debug"),
        ("join", &["h:1, [::1]:2", "redis://h:1/ [::1]:2"], "h:1,[::1]:2"),
        ("replace", &["", "no"], "false"),
        ("cluster", &["a = h:1, b=h:2,", "a=h:1\nb=h:2"], "a=h:1,b=h:2"),
    ] {
        for text in texts {
            assert_eq!(read(key, text), (expected.to_owned(), 0), "{key} = {text}");
        }
    }
}

#[test]
fn doubtful_values_load_with_a_warning() {
    for (key, text, expected) in [
        ("log", "inof", "info"),
        ("write-timeout-ms", "5k", "5000"),
        ("maxclients", "1kb", "1024"),
        ("log-json", "", "true"),
        ("maxmemory", "512", "512"),
        ("requirepass", "secret\n", ""),
    ] {
        assert_eq!(read(key, text), (expected.to_owned(), 1), "{key} = {text}");
    }
}

#[test]
fn ambiguous_and_inexact_numbers_are_refused() {
    for (key, texts) in [
        ("maxmemory", &["1,5gb", "1.5", "-1", "5s", "0.0001kb", "99999999tb", "nan", "inf gb", "1é", ""][..]),
        ("timeout", &["500ms", "0.01m", "-5m"]),
        ("maxclients", &["10.000", "10,000", "5s"]),
    ] {
        for text in texts {
            assert!(error("", &[], &[(key, text)]).starts_with(&format!("flag --{key}: expected")), "{text}");
        }
    }
    assert!(error("maxmemory = 1gb", &[], &[]).contains("double quotes"));
    assert!(error("port =\u{a0}1", &[], &[]).contains("no-break spaces"));
    assert!(error("port 6379", &[], &[]).contains("--redis-conf"));
}

#[test]
fn the_advertised_host_can_be_dialed() {
    for (host, advertise, expected, warnings) in [
        ("[fd00::1]", "", "fd00::1", 0),
        ("fd00::1", "", "fd00::1", 0),
        ("0.0.0.0", "", "127.0.0.1", 1),
        ("[::]", "", "127.0.0.1", 1),
        ("h", " other ", "other", 0),
        ("h", "redis://other:7001/", "other", 0),
        ("h", "[fd00::1]:7001", "fd00::1", 0),
        ("h", "other:9", "other", 1),
        ("h", "*", "h", 1),
        ("h", "::", "h", 1),
        ("h", "a b", "h", 1),
        ("h", "$(POD_IP)", "h", 1),
    ] {
        let cluster = format!("n={host}:7001");
        let flags = [("name", "n"), ("cluster", &cluster), ("advertise", advertise), ("bind", "[::]")];
        let config = Config::load(&sources("", &[], &flags)).unwrap();
        assert_eq!((&*config.advertise, config.warnings.len()), (expected, warnings), "{host} {advertise}");
        assert_eq!(config.cluster[0].host, host, "the stored list keeps its spelling");
    }
}
