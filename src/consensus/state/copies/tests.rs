//! Tests of the commands about copies. `placement/copies` tests them together with the plan.

use super::{fixtures::*, *};
use crate::state::claims::{ClaimChange, ClaimCommand};
use crate::state::{Command, decode_state, encode_command, encode_state};
use apolo_base::codec::unhex;
use apolo_base::model::{BootEpoch, Format};

#[test]
fn a_plan_that_is_proposed_twice_starts_one_copy() {
    let mut hosts = Hosts::new(0, false);
    let start = CopyStep::Start(NodeId(1), None, StartReason::Missing);
    let plan = CopyCommand::Plan(hosts.0.copies().revision, vec![start]);

    let outcomes = [hosts.change(plan.clone()), hosts.change(plan)];

    assert_eq!((outcomes, hosts.0.copies().placed.len()), ([Outcome::Applied, Outcome::Stale], 1));
}

#[test]
fn a_deploy_goes_one_by_one_and_stops_at_the_first_failure() {
    let mut hosts = Hosts::new(3, false);
    let ids = hosts.start_on(1);
    let done = |nth: usize, failure| CopyCommand::Deployed { copy: ids[nth], number: 1, failure };

    hosts.change(CopyCommand::Deploy(1));
    assert_eq!(hosts.change(done(1, None)), Outcome::Stale);
    hosts.change(done(0, None));
    assert_eq!(hosts.0.copies().deploying(), Some(ids[1]));
    assert_eq!(hosts.change(CopyCommand::Deploy(2)), Outcome::Stale);
    hosts.change(done(1, Some("it has crashed".to_owned())));

    assert_eq!(hosts.0.copies().deploying(), None);
    hosts.change(CopyCommand::Deploy(2));
    assert_eq!(hosts.0.copies().deploying(), Some(ids[0]));
}

#[test]
fn a_new_copy_takes_a_lost_claim_at_once_even_after_a_failed_deploy() {
    let mut hosts = Hosts::new(0, false);
    let [old, failing] = [(); 2].map(|()| hosts.identify(NodeId(1), BotShard::ONLY));
    hosts.apply(Command::Claims(ClaimCommand::Change(old, ClaimChange::HandOver)));
    hosts.apply(Command::Claims(ClaimCommand::End(failing)));
    assert_eq!(hosts.0.claims().pauses().count(), 1);
    hosts.lose(1);

    hosts.start_on(2);
    let new = hosts.identify(NodeId(2), BotShard::ONLY);

    assert!(hosts.0.claims().with_ticket(new).is_some());
}

#[test]
fn a_successor_keeps_its_claim_from_its_predecessor_and_from_no_other_process() {
    for (holder, other, keeps) in [(2, 1, true), (1, 2, false), (2, 2, false), (2, 3, false)] {
        let mut hosts = Hosts::new(0, false);
        hosts.start_on(1);
        hosts.start_on(2);
        let ticket = hosts.identify(NodeId(holder), BotShard::ONLY);

        hosts.identify(NodeId(other), BotShard::ONLY);

        let claim = hosts.0.claims().with_ticket(ticket).unwrap();
        assert_eq!(hosts.0.may_successor_keep(claim), keeps, "{holder} and {other}");
    }
}

#[test]
fn a_successor_keeps_no_claim_while_another_bot_shard_has_no_connection() {
    let mut hosts = Hosts::new(0, false);
    let [first, second] = [0, 1].map(|index| BotShard::new(index, 2).unwrap());
    hosts.start_on(1);
    hosts.start_on(2);
    let successor = hosts.identify(NodeId(2), first);
    let old = hosts.identify(NodeId(1), second);
    hosts.identify(NodeId(1), first);
    let keeps =
        |state: &State| state.may_successor_keep(state.claims().with_ticket(successor).unwrap());
    assert!(keeps(&hosts.0));

    hosts.apply(Command::Claims(ClaimCommand::Change(old, ClaimChange::Broken)));

    assert!(!keeps(&hosts.0));
}

#[test]
fn commands_and_copies_keep_their_bytes() {
    let mut hosts = Hosts::new(2, false);
    let ids = hosts.start_on(1);
    let text = || Some("exit status: 1".to_owned());
    let report = CopyReport { is_ready: true, restarts: 2, ends_since_ready: 0, last_end: text() };
    let steps = vec![
        CopyStep::Start(NodeId(2), Some(BotShard::ONLY), StartReason::Balance),
        CopyStep::Stop(ids[1]),
        CopyStep::Forget(CopyId(1)),
        CopyStep::Resize(Some(ShardTotal::ONE)),
    ];
    let offer = HostOffer { boot: BootEpoch(1), bot_shards: None, stops_first: true };
    let commands = [
        CopyCommand::Report(ids[0], report),
        CopyCommand::Deploy(1),
        CopyCommand::Deployed { copy: ids[0], number: 1, failure: text() },
        CopyCommand::Plan(5, steps),
        CopyCommand::Offer(NodeId(3), offer),
        CopyCommand::Ended(ids[1]),
    ];

    let mut written = Vec::new();
    for command in commands.map(Command::Copies) {
        written.push(encode_command(&command));
        assert_eq!(hosts.apply(command), Outcome::Applied);
    }
    written.push(postcard::to_stdvec(hosts.0.copies()).unwrap());

    let hex = |bytes: &Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let written = written.iter().map(hex).collect::<Vec<_>>().join("\n");
    assert_eq!(written, include_str!("../../../../tests/data/state/copies-v10.txt").trim());
    assert_eq!(decode_state(&encode_state(&hosts.0)), Ok(hosts.0));
}

#[test]
fn findings_need_their_format_and_the_current_process_and_keep_their_bytes() {
    let mut hosts = Hosts::in_format(Format(10), 0, false);
    let code = Some(CodeVersion { checksum: 5, files: 6, newest: Some("b".to_owned()) });
    let findings = HostFindings {
        keeps_copies: true,
        data_file: Some("a".to_owned()),
        code,
        has_launcher: true,
        deploy: 7,
        taken_port: Some(80),
    };
    let command = Command::Copies(CopyCommand::Describe(NodeId(2), BootEpoch(1), findings));

    assert_eq!(hosts.apply(command.clone()), Outcome::Stale);
    hosts.apply(Command::RaiseFormat(Format(11)));
    assert_eq!(hosts.apply(command.clone()), Outcome::Applied);
    hosts.boot(2);
    assert_eq!(hosts.apply(command.clone()), Outcome::Stale);

    let hex: String = encode_command(&command).iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, include_str!("../../../../tests/data/state/findings-v11.txt").trim());
    assert_eq!(decode_state(&encode_state(&hosts.0)), Ok(hosts.0));
}

fn control(command: ControlCommand) -> Command {
    Command::Copies(CopyCommand::Control(command))
}

fn name_release(name: &str) -> Command {
    let code =
        HostCode { release: Some(name.to_owned()), failed_process: Some(7), lost_port: Some(80) };
    control(ControlCommand::Code(NodeId(1), BootEpoch(1), code))
}

#[test]
fn the_sixteen_releases_before_the_present_one_stay_passed() {
    let mut hosts = Hosts::new(2, false);
    let id = hosts.start_on(1)[0];

    for number in 0..18 {
        hosts.apply(name_release(&number.to_string()));
        hosts.apply(control(ControlCommand::Judge(id, BootEpoch(1), None)));
    }

    let have_passed = ["0", "1", "17", "18"].map(|name| {
        hosts.apply(name_release(name));
        hosts.0.has_passed(NodeId(1))
    });
    assert_eq!(have_passed, [false, true, true, false]);
}

#[test]
fn the_processes_are_kept_only_after_the_end_of_a_deploy() {
    let mut hosts = Hosts::new(0, false);
    hosts.apply(Command::RaiseFormat(Format::HOMES));
    let copy = hosts.start_on(1)[0];
    hosts.change(CopyCommand::Deploy(1));
    hosts.apply(control(ControlCommand::Keep(2)));
    assert_eq!((hosts.0.copies().deploy, hosts.0.copies().deploying()), (1, Some(copy)));
    hosts.change(CopyCommand::Deployed { copy, number: 1, failure: Some("no".to_owned()) });

    hosts.apply(control(ControlCommand::Keep(2)));

    let copies = hosts.0.copies();
    assert_eq!((copies.deploy, copies.deploying(), &copies.deploy_failure), (2, None, &None));
}

#[test]
fn a_late_command_about_an_earlier_stop_changes_nothing() {
    let mut hosts = Hosts::new(2, false);
    let id = hosts.start_on(1)[0];

    for switches in [1, 2, 3, 3, 2] {
        hosts.apply(control(ControlCommand::Switch(switches)));
    }
    hosts.apply(control(ControlCommand::Stopped(id, 1)));

    assert!(hosts.0.bot_stop().is_stopped() && hosts.0.bot_stop().ended.is_empty());
}

#[test]
fn the_commands_and_the_state_of_version_12_are_still_read() {
    let mut hosts = Hosts::in_format(Format(10), 2, false);
    hosts.apply(Command::RaiseFormat(Format(12)));
    let ids = hosts.start_on(1);
    let steps = vec![CopyStep::Fail(ids[1]), CopyStep::Start(NodeId(2), None, StartReason::Trial)];
    let commands = [
        name_release("v2"),
        control(ControlCommand::Judge(ids[0], BootEpoch(1), None)),
        Command::Copies(CopyCommand::Plan(hosts.0.copies().revision, steps)),
        control(ControlCommand::Switch(1)),
        control(ControlCommand::Stopped(ids[0], 1)),
    ];

    let bytes: Vec<_> = commands.iter().flat_map(encode_command).collect();
    for command in commands {
        hosts.apply(command);
    }

    let golden = unhex(include_str!("../../../../tests/data/state/state-v12.txt").trim());
    let state = golden.strip_prefix(&bytes[..]).expect("the commands keep their bytes");
    assert_eq!(decode_state(state), Ok(hosts.0));
}

#[test]
fn a_deploys_notes_count_once_and_end_with_the_next_deploy() {
    let mut hosts = Hosts::new(0, false);
    let note = |number| {
        let note = DeployNote::StopsFirst(StopFirstCause::Hang);
        CopyCommand::Data(DataCommand::Note(number, NodeId(1), note))
    };
    for command in [CopyCommand::Deploy(1), note(1), note(1)] {
        hosts.change(command);
    }
    assert_eq!(hosts.0.deploy_notes().len(), 1);

    hosts.change(CopyCommand::Deploy(2));

    assert_eq!((hosts.change(note(1)), hosts.0.deploy_notes()), (Outcome::Stale, &[][..]));
}

#[test]
fn the_commands_and_the_state_of_version_13_keep_their_bytes() {
    let mut hosts = Hosts::in_format(Format(10), 0, false);
    hosts.start_on(1);
    let file = |path: &str, kind| DataFile { path: path.to_owned(), kind };
    let files = vec![
        file("a", DataKind::Held),
        file("b", DataKind::Database),
        file("c", DataKind::Written),
    ];
    let data = HostData { handover: 0, files, stays: true, stops_first: false };
    let causes = [
        StopFirstCause::Setting,
        StopFirstCause::File("a".to_owned()),
        StopFirstCause::Port(80),
        StopFirstCause::Unconnected,
        StopFirstCause::Hang,
    ];
    let notes = causes.map(DeployNote::StopsFirst).into_iter();
    let notes = notes.chain([
        DeployNote::MayLoseChanges("a".to_owned()),
        DeployNote::AwaitsCommands { delay_ms: 60_000 },
    ]);
    let mut commands = vec![DataCommand::List(NodeId(1), BootEpoch(1), data)];
    commands.push(DataCommand::StartOn(NodeId(2), 1));
    commands.extend(notes.map(|note| DataCommand::Note(0, NodeId(2), note)));
    hosts.lose(1);
    assert_eq!(hosts.change(CopyCommand::Data(commands[0].clone())), Outcome::Stale);
    hosts.apply(Command::RaiseFormat(Format(13)));

    let mut bytes = Vec::new();
    for command in commands {
        let command = Command::Copies(CopyCommand::Data(command));
        bytes.extend(encode_command(&command));
        assert_eq!(hosts.apply(command), Outcome::Applied);
    }
    bytes.extend(encode_state(&hosts.0));

    let written: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(written, include_str!("../../../../tests/data/state/state-v13.txt").trim());
    assert_eq!(decode_state(&encode_state(&hosts.0)), Ok(hosts.0));
}

#[test]
fn in_format_13_a_host_reports_that_its_copy_stays_and_keeps_the_listed_files() {
    let mut hosts = Hosts::new(0, false);
    hosts.start_on(1);
    hosts.note_data_file(1, "coins.json", false);
    hosts.note_data_file(3, "coins.json", true);

    hosts.offer_to_keep(1, 0, true);
    hosts.offer_to_keep(2, 0, true);
    hosts.offer_to_keep(3, 0, false);

    let reports = [1, 2, 3].map(|node| hosts.0.data_to_report(NodeId(node)));
    let reports = reports.map(|data| data.map(|data| (data.stays, data.files.len())));
    assert_eq!(reports, [Some((true, 1)), None, Some((false, 1))]);
}

#[test]
fn the_commands_and_the_state_of_version_14_keep_their_bytes() {
    let mut hosts = Hosts::staying(5, &[1, 2]);
    hosts.offer_to_keep(3, 5, false);
    hosts.boot(4);
    hosts.offer_to_keep(4, 5, true);
    let mut commands = vec![HomeCommand::Decline(NodeId(1), BootEpoch(1))];
    for (number, bot_shard) in (1..=4).zip(hosts.0.copies().wanted()) {
        commands.push(HomeCommand::Choose { number, node: NodeId(number.into()), bot_shard });
    }

    let mut bytes = Vec::new();
    for command in commands {
        let command = Command::Copies(CopyCommand::Home(command));
        bytes.extend(encode_command(&command));
        assert_eq!(hosts.apply(command), Outcome::Applied);
    }
    hosts.apply(Command::RemoveNode { node: NodeId(2) });
    hosts.apply(Command::Recover { node: NodeId(1), gone: Vec::new() });
    bytes.extend(encode_state(&hosts.0));
    bytes.extend(encode_command(&control(ControlCommand::Keep(2))));

    let forgotten = Home::Forgotten("node-4".to_owned());
    let each_kind = [Home::On(NodeId(1)), Home::Cleared, Home::Anywhere, forgotten, Home::New];
    assert_eq!(*hosts.0.homes(), each_kind);
    let golden = include_str!("../../../../tests/data/state/state-v14.txt").trim();
    assert_eq!(apolo_base::codec::hex(&bytes), golden);
    assert_eq!(decode_state(&encode_state(&hosts.0)), Ok(hosts.0));
}
