//! Table printer and warning for ComponentStatus, which is computed per request and never stored.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::ComponentStatus;

use crate::hooks::Hooks;
use crate::table::{self, NAME, TablePrinter};

pub const HOOKS: Hooks<ComponentStatus> = Hooks { warnings: Some(warnings), table: Some(TABLE), ..Hooks::NONE };

const TABLE: TablePrinter<ComponentStatus> = TablePrinter::new(
    &[
        NAME,
        table::column("Status", "string", "Status of the component conditions"),
        table::column("Message", "string", "Message of the component conditions"),
        table::column("Error", "string", "Error of the component conditions"),
    ],
    |component, _| {
        let mut cells: Vec<Value> = vec![table::name(component), "Unknown".into(), "".into(), "".into()];
        for condition in component.conditions().iter().filter(|c| c.r#type() == "Healthy") {
            cells[1] = if condition.status() == "True" {
                "Healthy".into()
            } else {
                "Unhealthy".into()
            };
            cells[2] = condition.message().into();
            cells[3] = condition.error().into();
        }
        cells
    },
);

fn warnings(_: &ComponentStatus, _: Option<&ComponentStatus>) -> Vec<String> {
    vec!["v1 ComponentStatus is deprecated in v1.19+".to_owned()]
}
