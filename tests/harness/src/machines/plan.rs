//! What happens in a seed of the trial of bots, and how soon the bot must answer again. Pure.

use std::fmt;

use super::Library;

/// The shortest deadline of a start. It doubles with each miss.
const STARTS_WITHIN: u64 = 45;

/// The time between SIGTERM and SIGKILL.
const ENDS_WITHIN: u64 = 10;

/// How long a manager may lack a child that has crashed on events that may be repeats.
const CHILD_RETURNS_WITHIN: u64 = 30;

/// A failover, and the start of a library, on a busy machine.
const FAILOVER_MAX: u64 = 25;

/// A fragile bot crashes so many seconds after it is ready.
pub const FRAGILE_FOR: u64 = 2;

const ROUNDS: usize = 2;

/// All times are in seconds.
#[derive(Debug)]
pub struct Plan {
    pub library: Library,
    stops_first: bool,
    hang_timeout: u64,
    /// How long the bot always needs before it logs in.
    pub start: u64,
    pub rounds: Vec<Round>,
}

/// A habit of the bot and two troubles. The round begins with a whole cluster.
#[derive(Debug)]
pub struct Round {
    pub leader: Role,
    pub habit: Option<(Habit, Vec<Role>)>,
    /// Each step with its time in the round, in order.
    pub steps: Vec<(u64, Step)>,
}

/// A machine, by its part when the round begins.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Role {
    /// It runs the bot.
    Home,
    /// It is the first of the others by name, so the bot usually moves there.
    Next,
    Last,
}

const ROLES: [Role; 3] = [Role::Home, Role::Next, Role::Last];

/// What each new process of the bot does on a machine.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Habit {
    /// Its start takes so much longer.
    Slow(u64),
    /// The first one hangs before it logs in.
    Stuck,
    /// It can't start.
    Broken,
    /// It crashes soon after it is ready.
    Fragile,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    Hang,
    /// The bot's event loop is blocked for so long, which is less than the hang timeout.
    Block(u64),
    Crash,
    Deploy(Role),
    Restart(Role),
    Cut(Role),
    PowerOff(Role),
    Return(Role),
    /// The habit ends on this machine.
    Mend(Role),
}

/// `SplitMix64`, so that an update of `rand` changes the plan of no seed.
struct Dice(u64);

impl Plan {
    pub fn of(seed: u64) -> Self {
        use Library::{DiscordJs, DiscordPy, PythonManager, ShardingManager};
        let dice = &mut Dice(seed);
        let mut plan = Self {
            library: [DiscordJs, DiscordPy, ShardingManager, PythonManager][(seed % 4) as usize],
            stops_first: dice.one_in(4),
            hang_timeout: if dice.one_in(6) { 60 } else { 12 },
            start: dice.pick(&[0, 0, 0, 2, 6]),
            rounds: Vec::new(),
        };
        plan.rounds = (1..=ROUNDS).map(|nth| plan.round(dice, nth == ROUNDS)).collect();
        plan
    }

    pub fn flags(&self) -> String {
        let order = if self.stops_first { "stop-first" } else { "start-first" };
        format!("--deploy {order} --hang-timeout {}s", self.hang_timeout)
    }

    /// How long the bot may be down after the last step of this round, by the documented deadlines.
    pub fn allowed(&self, nth: usize) -> u64 {
        let round = &self.rounds[nth];
        let start = match round.habit {
            Some((Habit::Slow(more), _)) => self.start + more,
            _ => self.start,
        };
        let of_step = |(_, step): &(u64, Step)| match step {
            Step::Hang if round.may_hang_unconnected() => {
                self.hang_timeout.max(STARTS_WITHIN) + ENDS_WITHIN
            }
            // The old process hangs too, which shows only when it has to take over again.
            Step::Hang if !self.stops_first && matches!(round.steps[0].1, Step::Deploy(_)) => {
                2 * (self.hang_timeout + ENDS_WITHIN)
            }
            Step::Hang => self.hang_timeout + ENDS_WITHIN,
            Step::Deploy(_) => start + ENDS_WITHIN,
            Step::Crash if self.may_miss_child(round) => CHILD_RETURNS_WITHIN,
            _ => 0,
        };
        FAILOVER_MAX + start + round.steps.iter().map(of_step).sum::<u64>() + self.cost(nth, start)
    }

    /// Whether the documented rules can end a process as hung in this round.
    pub fn may_end_as_hung(&self, round: &Round) -> bool {
        round.has(|step| step == Step::Hang || step == Step::Crash && self.may_miss_child(round))
    }

    /// Whether a manager's crashed child can stay away for too long.
    fn may_miss_child(&self, round: &Round) -> bool {
        self.has_manager()
            && match round.habit {
                Some((Habit::Slow(more), _)) => self.start + more >= CHILD_RETURNS_WITHIN,
                Some((Habit::Stuck | Habit::Broken, _)) => true,
                Some((Habit::Fragile, _)) | None => false,
            }
    }

    /// How long the cluster may need to get past the machines with the round's habit.
    fn cost(&self, nth: usize, start: u64) -> u64 {
        let round = &self.rounds[nth];
        let Some((habit, roles)) = &round.habit else { return 0 };
        let machines = roles.len().min(2) as u64;
        let deadline = STARTS_WITHIN.max(if self.has_manager() { self.hang_timeout } else { 0 });
        let deadline = deadline << u32::from(round.may_hang_unconnected());
        let misses = deadline * ((1 << machines) - 1) + machines * ENDS_WITHIN;
        match habit {
            Habit::Slow(_) if self.stops_first => deadline + ENDS_WITHIN,
            Habit::Slow(_) => 0,
            Habit::Stuck => misses,
            Habit::Broken if self.has_manager() => misses,
            Habit::Broken | Habit::Fragile => {
                // A machine that has failed before may get eight tries, with pauses of 32 s in sum.
                let comes_round = self.rounds[..nth].iter().any(|round| round.habit.is_some())
                    || round.has(|step| matches!(step, Step::Return(_) | Step::Mend(_)));
                let (tries, pauses) = if comes_round { (8, 32) } else { (3, 1) };
                let each = if *habit == Habit::Fragile { start + FRAGILE_FOR + 5 } else { 3 };
                machines * (tries * each + pauses)
            }
        }
    }

    pub const fn has_manager(&self) -> bool {
        matches!(self.library, Library::ShardingManager | Library::PythonManager)
    }

    fn round(&self, dice: &mut Dice, is_last: bool) -> Round {
        use Role::{Home, Last, Next};
        let habit = match dice.below(10) {
            0 | 1 => None,
            // A start that misses its deadline would lengthen those of later rounds.
            2 if is_last => Some((Habit::Slow(dice.between(50, 60)), ROLES.to_vec())),
            2 => Some((Habit::Slow(dice.between(3, 6)), ROLES.to_vec())),
            3 | 4 => Some((Habit::Stuck, vec![dice.pick(&[Home, Next])])),
            5..=7 => {
                let sets: [&[Role]; 5] = [&[Home], &[Next], &[Home, Next], &[Next, Last], &ROLES];
                Some((Habit::Broken, dice.pick(&sets).to_vec()))
            }
            _ => {
                let sets: [&[Role]; 3] = [&[Home], &[Next], &[Home, Next]];
                Some((Habit::Fragile, dice.pick(&sets).to_vec()))
            }
        };
        let troubles = self.troubles(dice);
        let gap = dice.pick(&[0, 1, 2, 3, 5, 8]);
        let steps = vec![(0, troubles[0]), (gap, troubles[1])];
        let mut round = Round { leader: dice.pick(&ROLES), habit, steps };
        round.make_possible(dice);
        // A deploy has no deadline, so the owner mends one that hangs.
        let can_hang =
            |habit: Habit| habit == Habit::Stuck || habit == Habit::Broken && self.has_manager();
        let deploy = troubles.into_iter().find(|step| matches!(step, Step::Deploy(_)));
        if let Some(deploy) =
            deploy.filter(|_| round.habit.as_ref().is_some_and(|habit| can_hang(habit.0)))
        {
            let at = round.ends_at() + 12;
            round.steps.extend(ROLES.map(|role| (at, Step::Mend(role))));
            round.steps.push((at, deploy));
        }
        round
    }

    /// Two troubles in any order. At least one needs a new process of the bot.
    fn troubles(&self, dice: &mut Dice) -> [Step; 2] {
        use Step::{Block, Crash, Cut, Deploy, Hang, PowerOff, Restart};
        let home = Role::Home;
        let any = dice.pick(&ROLES);
        let first =
            dice.pick(&[Hang, Crash, Deploy(any), Restart(home), Cut(home), PowerOff(home)]);
        // No machine has two troubles.
        let free: Vec<_> = ROLES.into_iter().filter(|role| first.role() != Some(*role)).collect();
        let other = dice.pick(&free);
        let block =
            Block(if self.hang_timeout > 30 { dice.between(20, 40) } else { dice.between(3, 7) });
        let second = dice.pick(&[
            Hang,
            block,
            Crash,
            Deploy(other),
            Restart(other),
            Cut(other),
            PowerOff(other),
        ]);
        if dice.one_in(2) { [first, second] } else { [second, first] }
    }
}

impl Round {
    pub fn has(&self, is_so: impl Fn(Step) -> bool) -> bool {
        self.steps.iter().any(|(_, step)| is_so(*step))
    }

    /// Whether the bot may hang after its node has closed the connection. It then has a start's deadline.
    fn may_hang_unconnected(&self) -> bool {
        matches!(self.steps[0].1, Step::Cut(Role::Home)) && self.has(|step| step == Step::Hang)
    }

    /// The time of the last step, or of the end of a block.
    pub fn ends_at(&self) -> u64 {
        let end =
            |&(at, step): &(u64, Step)| if let Step::Block(span) = step { at + span } else { at };
        self.steps.iter().map(end).max().unwrap_or_default()
    }

    /// Adds steps after which a quorum has a machine that can run the bot. One machine may stay lost.
    fn make_possible(&mut self, dice: &mut Dice) {
        let last = self.steps[1].0;
        let mut able = ROLES.to_vec();
        if let Some((Habit::Broken | Habit::Fragile, roles)) = &self.habit {
            able.retain(|role| !roles.contains(role));
        }
        if able.is_empty() {
            able.push(dice.pick(&ROLES));
            self.steps.push((last + dice.between(6, 15), Step::Mend(able[0])));
        }
        let losses =
            self.steps.iter().filter(|step| matches!(step.1, Step::Cut(_) | Step::PowerOff(_)));
        let mut may_stay = true;
        for role in losses.filter_map(|loss| loss.1.role()).collect::<Vec<_>>() {
            if may_stay && able != [role] && dice.one_in(2) {
                may_stay = false;
            } else {
                self.steps.push((last + dice.pick(&[1, 3, 6, 12, 25]), Step::Return(role)));
            }
        }
        self.steps.sort_by_key(|(at, _)| *at);
    }
}

impl Step {
    const fn role(self) -> Option<Role> {
        match self {
            Self::Hang | Self::Block(_) | Self::Crash => None,
            Self::Deploy(role)
            | Self::Restart(role)
            | Self::Cut(role)
            | Self::PowerOff(role)
            | Self::Return(role)
            | Self::Mend(role) => Some(role),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, which starts in {} s, with {}", self.library, self.start, self.flags())?;
        for (nth, round) in self.rounds.iter().enumerate() {
            write!(f, "\n  {round:?}, then at most {} s", self.allowed(nth))?;
        }
        Ok(())
    }
}

impl Dice {
    const fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }

    const fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.below(most - least + 1)
    }

    const fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    const fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.below(among.len() as u64) as usize]
    }
}
