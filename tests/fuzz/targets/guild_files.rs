#![no_main]

use apolo::fuzz::GUILD_FILES as TARGET;

libfuzzer_sys::fuzz_target!(init: TARGET.write_seeds(), |bytes: &[u8]| (TARGET.run)(bytes));
