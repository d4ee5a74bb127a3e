#![no_main]

use apolo::fuzz::SETTINGS as TARGET;

libfuzzer_sys::fuzz_target!(init: TARGET.write_seeds(), |bytes: &[u8]| (TARGET.run)(bytes));
