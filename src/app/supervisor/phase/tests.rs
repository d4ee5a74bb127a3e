//! Tests of the order, without processes.

use super::{Phase::*, *};

const MOVE: Trial = Trial::Copy(CopyTrial::Move);
const RELEASE: Trial = Trial::Copy(CopyTrial::Release);
const TRIALS: [Trial; 4] = [Trial::Beside, Trial::Alone, MOVE, RELEASE];

const REQUESTS: [Request; 6] = [
    Request::End,
    Request::Stop,
    Request::Start,
    Request::CutOff,
    Request::Return,
    Request::Deploy,
];

fn all_phases() -> Vec<Phase> {
    let mut phases = vec![Running, Crashed, Paused, Waking, Stopped, Planning, MakingWay];
    phases.extend([Retiring, FallingBack, Concluding, Ended]);
    phases.extend([Successor::Process, Successor::Copy].map(Finishing));
    phases.extend([StopSpan::UntilStart, StopSpan::ForGood].map(Stopping));
    for trial in TRIALS {
        phases.extend([Starting(trial), Loading(trial), OnTrial(trial), Judging(trial)]);
    }
    phases.extend([Sequel::Failure, Sequel::EndOfCopy].map(Discarding));
    phases
}

/// The phase after each of [`REQUESTS`]. The match has no wildcard, so a new phase needs a row.
fn expected_after_requests(phase: Phase) -> [Option<Phase>; 6] {
    let end = Some(Stopping(StopSpan::ForGood));
    let stop = Some(Stopping(StopSpan::UntilStart));
    match phase {
        Running | Crashed | Loading(MOVE) | OnTrial(MOVE) => {
            [end, stop, None, Some(Paused), None, Some(Planning)]
        }
        Paused => [end, stop, None, None, Some(Waking), None],
        Stopped => [end, None, Some(Crashed), None, None, None],
        Stopping(StopSpan::UntilStart) => [end, None, None, None, None, None],
        Waking | Stopping(StopSpan::ForGood) | Ended => [None; 6],
        Finishing(Successor::Process) => [end, stop, None, end, None, Some(Retiring)],
        Finishing(Successor::Copy) => [end, end, None, end, None, None],
        Loading(trial) => [end, stop, None, end, None, Some(Judging(trial))],
        Planning | Starting(_) | OnTrial(_) | Judging(_) | Discarding(_) | FallingBack
        | MakingWay | Retiring | Concluding => [end, stop, None, end, None, None],
    }
}

/// Plays a deploy with these outcomes, and returns the processes that it ends, and its last phase.
fn deploy(outcomes: impl IntoIterator<Item = Outcome>) -> (Vec<Ending>, Phase) {
    let mut phase = Planning;
    let mut endings = Vec::new();
    for outcome in outcomes {
        let (next, action) = after(phase, outcome);
        if let Action::End(ending) = action {
            endings.push(ending);
        }
        phase = next;
    }
    (endings, phase)
}

/// The outcomes up to the verdict on a new process beside the old one, and then some more.
fn beside(verdict: Verdict, then: impl IntoIterator<Item = Outcome>) -> (Vec<Ending>, Phase) {
    let trial = [Outcome::Needs(Trial::Beside), Outcome::Done, Outcome::Done, Outcome::Done];
    deploy(trial.into_iter().chain([Outcome::Judged(verdict)]).chain(then))
}

#[test]
fn each_phase_takes_only_its_own_requests() {
    for phase in all_phases() {
        let next = REQUESTS.map(|request| on_request(phase, request).map(|(next, _)| next));

        assert_eq!(next, expected_after_requests(phase), "{phase:?}");
    }
}

#[test]
fn a_copy_that_has_moved_finishes_its_commands_if_its_process_would_have_gone_on() {
    for phase in all_phases() {
        let next = |request| on_request(phase, request).map(|(next, _)| next);

        let expected = match phase {
            Running | FallingBack => Some(Finishing(Successor::Copy)),
            Loading(Trial::Beside) => Some(Discarding(Sequel::Failure)),
            Finishing(Successor::Process) => Some(Retiring),
            Finishing(Successor::Copy) | Discarding(Sequel::Failure) | Retiring | Concluding => {
                None
            }
            _ => next(Request::End),
        };
        assert_eq!(next(Request::Moved), expected, "{phase:?}");
    }
}

#[test]
fn only_a_paused_process_is_ended_without_waking() {
    for phase in all_phases() {
        for request in REQUESTS {
            if let Some((_, Action::End(ending))) = on_request(phase, request) {
                let expected = match (phase, request) {
                    (Paused, _) => Ending::Paused,
                    (Finishing(_), Request::Deploy) => Ending::Replaced,
                    _ => Ending::All,
                };
                assert_eq!(ending, expected, "{phase:?} {request:?}");
            }
        }
    }
}

#[test]
fn the_old_process_ends_only_after_the_new_one_has_passed() {
    let passed = beside(Verdict::Passed, [Outcome::Done, Outcome::Done]);
    let failed = beside(Verdict::Failed { works: false }, [Outcome::Done, Outcome::Done]);

    assert_eq!(passed, (vec![Ending::Replaced], Concluding));
    assert_eq!(failed, (vec![Ending::New { works: false }], Concluding));
}

#[test]
fn under_stop_first_the_old_process_ends_first_and_a_failed_one_goes_on() {
    let played = deploy([
        Outcome::Needs(Trial::Alone),
        Outcome::Done,
        Outcome::Done,
        Outcome::Failed(DeployError::NeverReady),
        Outcome::Judged(Verdict::Failed { works: false }),
    ]);

    assert_eq!(played, (vec![Ending::Old], Concluding));
}

#[test]
fn a_process_counts_as_hung_sooner_only_while_another_could_answer() {
    let strict: Vec<_> = all_phases().into_iter().filter(|phase| phase.has_fallback()).collect();

    let trials = [Trial::Beside, MOVE, RELEASE];
    let mut expected = vec![Finishing(Successor::Process)];
    expected.extend(trials.map(|trial| [Loading(trial), OnTrial(trial)]).concat());
    assert_eq!(strict, expected);
}
