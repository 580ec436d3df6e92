//! The parameter `pgaa.confirm`. The agent sets it while `durability.copies` is above 1.

use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting, PostgresGucEnum};

#[derive(Clone, Copy, PartialEq, Eq, PostgresGucEnum)]
pub enum Confirm {
    #[name = c"off"]
    Off,
    #[name = c"stored"]
    Stored,
    #[name = c"applied"]
    Applied,
}

static CONFIRM: GucSetting<Confirm> = GucSetting::<Confirm>::new(Confirm::Off);

pub fn install() {
    let text = c"When another node confirms a commit of this one.";
    GucRegistry::define_enum_guc(
        c"pgaa.confirm",
        text,
        c"",
        &CONFIRM,
        GucContext::Sighup,
        GucFlags::default(),
    );
}

pub fn current_mode() -> Confirm {
    CONFIRM.get()
}
