//! Plays a bot with a habit through a crash, a deploy, a failed deploy, and a stop and start: once alone, and once under
//! `apolo run`. Its users must fare no worse under apolo.
//!
//! The habits and their table are in `tests/libraries/as_alone`. `play.rs` has the order of events, `host.rs` runs the
//! bot, `users.rs` talks to it, and `verdict.rs` compares what the users have got.

mod host;
mod play;
mod row;
mod users;
mod verdict;

use self::{host::Way, play::Play, row::Row};

async fn users_fare_no_worse_than_alone(habit: &str) {
    let row = Row::of(habit);
    if !row.can_run() {
        return;
    }

    let [alone, apolo] = [Way::Alone, Way::Apolo].map(|way| Box::pin(Play::run(&row, way)));
    let (alone, apolo) = tokio::join!(alone, apolo);

    let complaints = verdict::complaints(&row, &alone, &apolo);
    assert!(complaints.is_empty(), "{}\n\n{}", complaints.join("\n"), apolo.output);
}

macro_rules! habits {
    (short: $($short:ident)*; long: $($long:ident)*) => {
        $(habits!(@one $short);)*
        $(habits!(@one $long, ignore = "long");)*

        #[test]
        fn each_row_of_the_table_has_a_test() {
            let mut tests = vec![$(stringify!($short),)* $(stringify!($long),)*];
            let mut rows: Vec<_> = Row::all().into_iter().map(|row| row.habit().to_owned()).collect();
            tests.sort_unstable();
            rows.sort_unstable();

            assert_eq!(rows, tests);
        }
    };
    (@one $habit:ident $(, $tier:meta)?) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        $(#[$tier])?
        async fn $habit() {
            users_fare_no_worse_than_alone(stringify!($habit)).await;
        }
    };
}

habits! {
    short:
    holds_a_json_file
    has_a_second_client
    starts_a_loop_when_ready;

    long:
    has_no_habit
    writes_a_status_file
    uses_sqlite
    has_a_sharding_manager

    has_a_logger_that_logs_in_first
    has_a_dashboard_in_a_fork
    has_a_module_that_logs_out
    runs_a_job_that_crashes
    logs_in_to_post
    needs_its_members
    imports_a_cog_when_ready
    loads_without_await
    loads_a_cog_in_a_task
    reads_the_history
    exits_without_its_database
    is_updated_with_git_clean
    saves_at_sigint
    has_a_web_port
    ignores_early_commands
    catches_no_errors
    uses_a_proxy
    forks_workers
    has_a_detached_child

    refuses_a_second_instance
    kills_its_predecessor
    has_a_cron_job
    posts_from_a_loop
    rotates_its_presence
    registers_commands
    saves_at_exit
    saves_on_a_timer
    renames_its_file_to_a_backup
    copies_its_file_before_a_save
    reads_its_settings
    appends_to_a_list
    reads_before_each_change
    collects_replies
    loads_reminders
    fetches_members_when_ready
    logs_to_a_file
    loses_the_scripts
    has_a_worker_process
    logs_in_again
    watches_its_connection
    exits_to_restart
    executes_itself_to_restart
    welcomes_new_guilds
    reloads_a_cog
    changes_its_directory
    reads_its_input
    announces_start_and_stop
    crashes_after_an_answer
}
