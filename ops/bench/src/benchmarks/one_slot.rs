//! What job frameworks send to one slot: scripts, commands through the plain port, and mixed pipelines.

use std::time::Instant;

use anyhow::Result;
use weir_resp::encode_command;

use crate::compare::{measured, measured_at, take_turns, work_in_turns};
use crate::kind::Kind;
use crate::load::speech::{ENTRY_BYTES, Speech};
use crate::load::{Connection, Load, keys, target::Target, work::Work};
use crate::plan::Plan;
use crate::report::verdict::{Bound, Verdict};
use crate::report::{Report, Row, Table, median};
use crate::servers::fleet::Fleet;
use crate::targets::Figure;

const LOAD: Load = Load { connections: 50, pipeline: 1 };
const PIPELINE_COMMANDS: usize = 1000;
const PIPELINES: [&str; 3] = ["EVAL", "XADD and EVAL", "XADD and XLEN"];
/// Each pipeline is sent at least this often per round.
const REPEATS_MIN: usize = 3;

/// Compares the rate of a script with that on one Redis.
pub(crate) async fn scripts(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let kinds = fleet.lineup(&[Kind::RedisAlways], report);
    let rounds = work_in_turns(&kinds, plan, fleet, Work::Script, LOAD).await?;
    report.add_rows(&Work::Script.name(), &LOAD.name(), &rounds);
    let what = format!("{}, {}", Work::Script.name(), LOAD.name());
    report.verdicts.extend(Figure::PerSecond.verdict(what, &rounds, Kind::RedisAlways, 0.8));
    Ok(())
}

/// Compares the rate through a follower's plain port with that on the leader's client port.
pub(crate) async fn plain_port(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let kinds = fleet.lineup(&[], report);
    fleet.run(&kinds).await?;
    for (work, bound) in [(Work::Script, Bound::AtLeast(0.8)), (Work::AppendToOneKey, Bound::None)] {
        let what = format!("{}, follower's plain port", work.name());
        let rounds = take_turns(&kinds, plan, &what, async |kind, round| {
            let server = fleet.get(kind);
            let plain = server.follower_plain_port(&work.streams(1)[0]).await?;
            if round % 2 == 0 {
                Ok((
                    measured_at(&plain, server, plan, work, LOAD).await?,
                    measured(server, plan, work, LOAD).await?,
                ))
            } else {
                let direct = measured(server, plan, work, LOAD).await?;
                Ok((measured_at(&plain, server, plan, work, LOAD).await?, direct))
            }
        })
        .await?;
        let ratios = rounds.of_weir(|(plain, direct)| plain.per_second() / direct.per_second());
        report.verdicts.push(Verdict::of_ratios(what, "leader's port", "per second", bound, ratios));
        for (kind, rounds) in rounds.0 {
            let (plain, direct): (Vec<_>, Vec<_>) = rounds.into_iter().unzip();
            for (port, rounds) in [("leader's port", direct), ("follower's plain port", plain)] {
                let server = format!("{}, {port}", kind.name());
                report.rows.push(Row::of(
                    &format!("{} by port", work.name()),
                    &LOAD.name(),
                    &server,
                    &rounds,
                ));
            }
        }
    }
    Ok(())
}

/// Compares the time of mixed pipelines with that of a pipeline of scripts.
pub(crate) async fn pipelines(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let kinds = fleet.lineup(&[Kind::RedisAlways], report);
    fleet.run(&kinds).await?;
    let rounds = take_turns(&kinds, plan, "mixed pipelines", async |kind, _| {
        pipeline_times_ms(&fleet.get(kind).target().await?, plan).await
    })
    .await?;
    for (n, name) in PIPELINES.iter().enumerate().skip(1) {
        let what = format!("pipeline of {PIPELINE_COMMANDS}, {name}");
        let ratios = rounds.of_weir(|times| times[n] / times[0]);
        report.verdicts.push(Verdict::of_ratios(
            what,
            "pipeline of EVAL",
            "time",
            Bound::AtMost(2.0),
            ratios,
        ));
    }
    let row = |n: usize| {
        rounds.0.iter().map(|(_, rounds)| median(rounds.iter().map(|ms| ms[n]).collect())).collect()
    };
    report.tables.push(Table {
        title: format!("ms per pipeline of {PIPELINE_COMMANDS} commands"),
        columns: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
        rows: PIPELINES.iter().enumerate().map(|(n, name)| ((*name).to_owned(), row(n))).collect(),
    });
    Ok(())
}

/// Sends each of [`PIPELINES`] in turn for one round, and returns their median times.
async fn pipeline_times_ms(target: &Target, plan: &Plan) -> Result<[f64; 3]> {
    let keys = keys::spread(1);
    let key = keys[0].as_str();
    let (xadd, _) = Speech::Resp.append(key);
    let (mut eval, mut xlen) = (Vec::new(), Vec::new());
    let script = "return redis.call('XADD', KEYS[1], '*', 'f', ARGV[1])";
    encode_command(["EVAL", script, "1", key, &"x".repeat(ENTRY_BYTES - 1)], &mut eval);
    encode_command(["XLEN", key], &mut xlen);
    let pipelines = [[&eval, &eval], [&xadd, &eval], [&xadd, &xlen]]
        .map(|pair| pair.map(Vec::as_slice).concat().repeat(PIPELINE_COMMANDS / 2));
    let mut connection = Connection::open(target.address_of(key), Speech::Resp, key).await?;
    connection.insist(&pipelines[0], PIPELINE_COMMANDS).await?;
    let mut times: [Vec<f64>; 3] = Default::default();
    let round = Instant::now();
    while times[0].len() < REPEATS_MIN || round.elapsed() < plan.round {
        for (pipeline, times) in pipelines.iter().zip(&mut times) {
            let began = Instant::now();
            connection.insist(pipeline, PIPELINE_COMMANDS).await?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
    }
    target.delete(&keys).await?;
    Ok(times.map(median))
}
