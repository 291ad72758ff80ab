//! The table printers for the `autoscaling/v1` Scale subresource.

use kuorum_schema::api::autoscaling_v1::Scale;

use crate::table::{self, AGE, Column, NAME, TablePrinter};

const SPEC: &str = "io.k8s.api.autoscaling.v1.ScaleSpec";
const STATUS: &str = "io.k8s.api.autoscaling.v1.ScaleStatus";

/// The printer for built-in kinds. Upstream: `printScale`.
pub const TABLE: TablePrinter = TablePrinter::new(
    &[
        Column { format: "", ..NAME },
        table::field("Desired", "integer", SPEC, "replicas"),
        table::field("Available", "integer", STATUS, "replicas"),
        AGE,
    ],
    |scale, now| {
        let scale = Scale::of(scale);
        vec![
            table::name(scale),
            scale.spec().replicas().into(),
            scale.status().replicas().into(),
            table::age(scale, now),
        ]
    },
);

/// The printer for custom resources. Upstream: `getScaleColumnsForVersion`.
pub const CUSTOM_TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column("Desired", "integer", "Number of desired replicas"),
        table::column("Available", "integer", "Number of actual replicas"),
        Column { kind: "date", ..AGE },
    ],
    |scale, now| {
        let scale = Scale::of(scale);
        // Upstream reads the cells from the JSON, which omits a desired count of zero.
        let desired = Some(scale.spec().replicas()).filter(|replicas| *replicas != 0);
        vec![table::name(scale), desired.into(), scale.status().replicas().into(), table::age(scale, now)]
    },
);
