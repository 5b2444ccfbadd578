//! Follows the deployment page from the package to a cluster, and checks the package's life cycle on it.

use super::steps::Block;
use super::{DEPLOYMENT, blocks};
use std::process::Command;
use weir_harness::process::weir_binary;

/// Loading stops at the missing certificates, after every setting was accepted.
#[test]
fn the_server_accepts_the_settings_on_the_page() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let files = blocks(DEPLOYMENT).into_iter().filter_map(|block| match block {
        Block::File { text, .. } => Some(text),
        _ => None,
    });
    let text = files.collect::<String>().replace("/etc/weir/", "missing/").replace("/var/lib/weir", "data");
    std::fs::write(dir.path().join("weir.toml"), text.replace("0.0.0.0", "127.0.0.1")).expect("a file");
    let output = Command::new(weir_binary().expect("the weir binary"))
        .args(["start", "--config", "weir.toml", "--default-name", "n1"])
        .current_dir(&dir)
        .env_clear()
        .output()
        .expect("weir starts");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(log.lines().last().is_some_and(|line| line.contains("missing/")), "{log}");
}

mod system {
    use super::super::machines::Machines;
    use super::super::markdown::root;
    use super::super::steps::{Block, NODES, WORKSTATION};
    use super::super::terminal::quote;
    use super::super::{DEPLOYMENT, blocks};
    use weir_harness::process::{sim_binary, weir_binary};

    const CLIENT: &str = "redis-cli --tls --cacert ca.crt";
    const WAIT_HEALTHY: &str = "weir status --wait --tls-ca-cert ca.crt";
    const MAIN_PID: &str = "systemctl show weir --property MainPID --value";

    #[test]
    #[ignore = "system: run by `just test-system`"]
    fn the_page_leads_from_the_package_to_a_cluster_with_password_and_tls() {
        let [weir, sim] = [weir_binary(), sim_binary()].map(|path| quote(&path.expect("a binary")));
        weir_harness::resources::admit_heavy();
        let mut machines = Machines::boot();
        let build = format!(
            "{} deb tarball --fast --out . --weir {weir} --weir-sim {sim} --maintainer 'Test <root@localhost>'",
            quote(&root().join("ops/deploy/build"))
        );
        machines.run(WORKSTATION, &build);
        machines.run("n1", "install -d -m 777 /var/backups/weir");
        for node in NODES {
            // The shipped filter fails a forbidden system call, which could go unnoticed.
            let strict = "mkdir -p /run/systemd/system/weir.service.d && cd $_
                          printf '[Service]\\nSystemCallErrorNumber=kill\\nRestart=no\\n' >strict.conf";
            machines.run(node, strict);
        }

        for block in blocks(DEPLOYMENT) {
            match block {
                Block::File { path, text } => {
                    std::fs::write(machines.home().join(path), text).expect("a file")
                }
                Block::Session(commands) => commands.iter().for_each(|command| machines.follow(command)),
                _ => panic!("{DEPLOYMENT} has a block that this test does not run"),
            }
        }

        // n3 now runs from the tarball, on the data that the purged package left.
        machines.run("n1", WAIT_HEALTHY);
        assert_eq!(machines.run("n3", "journalctl --unit weir | grep -c 'joined the cluster' || true"), "0");
        clients_need_the_password_and_tls(&machines);
        the_startup_hints_work(&machines);
        the_sandbox_allows_what_a_node_does(&machines);
        a_wiped_node_heals(&machines);
        an_upgrade_keeps_the_process_and_the_settings(&machines);
        removing_stops_the_node_and_keeps_the_data(&machines);
    }

    fn call(machines: &Machines, node: &str, command: &str) -> String {
        machines.run(WORKSTATION, &format!("{CLIENT} -h {node}.example -p 6379 {command}"))
    }

    fn clients_need_the_password_and_tls(machines: &Machines) {
        for port in [7001, 6379] {
            let target = format!("-h n2.example -p {port} PING");
            assert_eq!(machines.run(WORKSTATION, &format!("{CLIENT} {target}")), "PONG");
            let anonymous = machines.run(WORKSTATION, &format!("unset REDISCLI_AUTH; {CLIENT} {target}"));
            assert!(anonymous.contains("NOAUTH"), "{anonymous}");
            assert!(!machines.attempt(WORKSTATION, &format!("redis-cli {target}")).status.success());
        }
        let modes = machines.run("n2", "stat -c '%a %U:%G' /etc/weir{,/weir.toml,/node.key} /var/lib/weir");
        assert_eq!(modes, "2770 root:weir\n640 root:weir\n640 root:weir\n700 weir:weir");
        assert_eq!(machines.run("n2", &format!("ps -o user= -p $({MAIN_PID})")), "weir");
    }

    fn the_startup_hints_work(machines: &Machines) {
        let journal = machines.run("n2", "journalctl --unit weir --output cat --no-pager");
        let hint = |label: &str| {
            let line = journal.lines().find_map(|line| line.trim().strip_prefix(label));
            let line = line.unwrap_or_else(|| panic!("no `{label}` in {journal}"));
            line.split(" (").next().unwrap_or(line).trim().to_owned()
        };
        let run = |command: String| machines.run("n2", &format!("echo your-password | {command}"));
        assert_eq!(run(format!("{} | grep -c '^[0-9]*-0$'", hint("try:"))), "1");
        assert_eq!(run(format!("{} XLEN s", hint("or:"))), "1");
        assert!(run(hint("ask:")).contains(".example"));
        assert!(run(hint("see:")).contains("weir_"));
        // Unlike redis-cli, curl checks the host's name in the certificate.
        run(format!("curl -fsS --cacert ca.crt -o /dev/null {}", hint("open:")));
        assert_eq!(hint("URL:"), "rediss://default:PASSWORD@n2.example:6379/1");
    }

    fn the_sandbox_allows_what_a_node_does(machines: &Machines) {
        assert_eq!(
            call(machines, "n2", "EVAL \"return redis.call('XLEN', KEYS[1])\" 1 orders"),
            "(integer) 1"
        );
        for command in ["SAVE", "CONFIG SET maxclients 9000", "CONFIG REWRITE"] {
            assert_eq!(call(machines, "n2", command), "OK", "{command}");
        }
        machines.run("n2", "grep -q 'maxclients = 9000' /etc/weir/weir.toml");
        machines.run("n2", "systemctl kill --signal HUP weir && curl -fs http://127.0.0.1:27001/metrics");
        machines
            .run("n1", "weir verify --tls-ca-cert ca.crt && weir backup create backup --tls-ca-cert ca.crt");
        machines.run("n1", "weir backup start /var/backups/weir/archive --tls-ca-cert ca.crt");
        let boot_id = "/proc/sys/kernel/random/boot_id";
        machines.run("n2", &format!("nsenter --mount --target $({MAIN_PID}) test -r {boot_id}"));
    }

    fn a_wiped_node_heals(machines: &Machines) {
        // A name in the file takes precedence over the host's.
        let wipe = "systemctl stop weir && rm -r /var/lib/weir
                    echo 'name = \"n2\"' >>/etc/weir/weir.toml && hostname other
                    systemctl daemon-reload && systemctl start weir";
        machines.run("n2", wipe);
        machines.run("n2", "curl -fs --retry 100 --retry-delay 1 --retry-connrefused 127.0.0.1:27001/readyz");
        assert!(machines.run("n1", WAIT_HEALTHY).contains("3/3 nodes up"));
        assert_eq!(call(machines, "n2", "XLEN orders"), "(integer) 1");
    }

    fn an_upgrade_keeps_the_process_and_the_settings(machines: &Machines) {
        let state = format!("{MAIN_PID} && cat /etc/weir/weir.toml && stat -c '%a %G' /etc/weir/weir.toml");
        let before = machines.run("n2", &state);
        let upgrade =
            "dpkg-deb --raw-extract weir_*.deb next && sed -i '/^Version:/s/$/+next/' next/DEBIAN/control
                       dpkg-deb -Znone --build next next.deb && dpkg -i next.deb";
        assert!(machines.run("n2", upgrade).contains("the old version is still running"));
        assert_eq!(machines.run("n2", &state), before);
    }

    fn removing_stops_the_node_and_keeps_the_data(machines: &Machines) {
        let checksums = "find /var/lib/weir -type f -exec cksum {} + | sort";
        machines.run("n1", "dpkg --remove weir && test -f /etc/weir/weir.toml");
        assert_eq!(machines.run("n1", MAIN_PID), "0");
        let data = machines.run("n1", checksums);
        assert!(data.contains("node.json"), "{data}");
        machines.run("n1", "dpkg --purge weir && test ! -e /etc/weir/weir.toml && id weir");
        assert_eq!(machines.run("n1", checksums), data);

        let fresh = "dpkg -i weir_*.deb >&2 && stat -c '%a %U:%G' /etc/weir/weir.toml
                     systemctl show weir --property ActiveState --property UnitFileState --value";
        assert_eq!(machines.run("n1", fresh), "640 root:weir\ninactive\ndisabled");
    }
}
