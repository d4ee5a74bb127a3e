#![no_main]

use apolo::fuzz::CRON as TARGET;

libfuzzer_sys::fuzz_target!(init: TARGET.write_seeds(), |bytes: &[u8]| (TARGET.run)(bytes));
