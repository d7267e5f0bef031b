//! Clones, and restores into a new Database or in place.

use backlot_api::fleet::Address;
use backlot_api::protection::RestoreFrom;
use backlot_client::manifests::{self, RecoveryPoint, backup_settings};
use jiff::tz::TimeZone;
use jiff::{Timestamp, civil};
use kube::ResourceExt as _;
use maud::html;

use super::change::{Change, Context};
use super::dialog::Form;
use super::proposal::{Proposal, Write};
use crate::backend::Purpose;
use crate::failure::Failure;
use crate::html::fields::{Field, FieldKind, FormValues};
use crate::html::layout::path;
use crate::loaded_database::LoadedDatabase;

const ACKNOWLEDGE: &str = "restart-clients";

pub const CLONE: Change = Change {
    path: "clone",
    label: "Clone",
    purpose: Purpose::Create,
    // A clone restores the latest backup in the store, which a volume snapshot is not.
    applies: |it| (it.status.backup.iter()).any(|it| it.last_backup_time.is_some()),
    form: |context, _| Ok(with_new_name(context, Form::new("Clone", vec![]), "clone")),
    propose: to_new_database,
};

pub const TO_NEW_DATABASE: Change = Change {
    path: "restore",
    label: "Restore to a new database",
    purpose: Purpose::Create,
    applies: has_backups,
    form: |context, values| {
        Ok(with_new_name(
            context,
            point_form(context, values)?,
            "restored",
        ))
    },
    propose: to_new_database,
};

pub const IN_PLACE: Change = Change {
    path: "restore-in-place",
    label: "Restore in place",
    purpose: Purpose::Administer,
    applies: has_backups,
    form: |context, values| {
        let mut form = point_form(context, values)?;
        if needs_client_restart(context)? {
            let label = "I will restart the applications afterwards";
            form.sections[0]
                .fields
                .push(Field::new(ACKNOWLEDGE, label, FieldKind::Flag, ""));
        }
        Ok(form)
    },
    propose: in_place,
};

fn has_backups(loaded: &LoadedDatabase) -> bool {
    let status = loaded.status.backup.as_ref();
    status.is_some_and(|it| it.last_backup_time.is_some() || it.last_volume_snapshot_time.is_some())
}

fn with_new_name(context: &Context, mut form: Form, suffix: &str) -> Form {
    let field = Field::new("name", "Name of the new database", FieldKind::Text, "");
    form.sections[0].fields.push(field);
    // Names have at most 32 characters.
    let name = format!("{:.23}-{suffix}", context.loaded.at.name);
    form.initial = form.initial.with("name", Some(name));
    form
}

/// The form that selects a recovery point. The timeline preselects one in the request's `values`.
fn point_form(context: &Context, values: &FormValues) -> Result<Form, Failure> {
    let all = context.backups()?.iter();
    let completed = all.filter(|it| it.status.as_ref().is_some_and(|it| it.result.is_some()));
    let backups = FieldKind::Choice(completed.map(kube::ResourceExt::name_any).collect());
    let settings = backup_settings(&context.loaded.database);
    let time_hint = if settings.is_some_and(|it| it.policy.log_archive) {
        "Replays the archived log up to this time"
    } else {
        "There is no log archive, so this selects the last backup before this time"
    };
    let fields = vec![
        Field::new("time", "Time in UTC", FieldKind::Time, time_hint),
        Field::new(
            "backup",
            "Backup",
            backups,
            "Restores this backup. Its log is replayed only if you also enter a time",
        ),
    ];
    let initial = FormValues::default().with("time", values.given("time"));
    Ok(Form {
        introduction: Some(
            html! { p { "Select a time, a backup or both. With neither, the latest state is restored." } },
        ),
        initial: initial.with("backup", values.given("backup")),
        ..Form::new("Recovery point", fields)
    })
}

/// Returns the selected source of the restore, and its description.
fn source(context: &Context, values: &FormValues) -> Result<(RestoreFrom, String), Failure> {
    let time = values.given("time").map(|it| parse_time(&it)).transpose()?;
    let point = match (values.given("backup"), time) {
        (Some(name), time) => {
            let backup = context.backups()?.iter().find(|it| it.name_any() == name);
            let missing =
                || Failure::bad_request(format!("Backup: {name} does not exist any more"));
            RecoveryPoint::Backup(backup.ok_or_else(missing)?, time)
        }
        (None, Some(time)) => RecoveryPoint::Time(time),
        (None, None) => RecoveryPoint::Latest,
    };
    let database = &context.loaded.database;
    let from = manifests::restore_from(database, &point, Timestamp::now())?;
    Ok((from, point.describe(database)))
}

fn parse_time(text: &str) -> Result<Timestamp, Failure> {
    text.parse::<civil::DateTime>()
        .and_then(|it| TimeZone::UTC.to_timestamp(it))
        .map_err(|_| Failure::bad_request(format!("Time: `{text}` is not a date and time")))
}

fn to_new_database(context: &Context, values: &FormValues) -> Result<Proposal, Failure> {
    let (from, description) = source(context, values)?;
    let LoadedDatabase { at, database, .. } = &context.loaded;
    let name = values.given("name");
    let name = name.ok_or_else(|| Failure::bad_request("Enter the name of the new database."))?;
    let copy = manifests::restored_copy(database, &name, &from);
    let effect = format!(
        "Restores {description}. The new database has its own passwords, and {} is not changed.",
        at.name
    );
    Ok(Proposal::new(Write::Create(copy), path(&Address { name, ..at.clone() })).effect(effect))
}

fn needs_client_restart(context: &Context) -> Result<bool, Failure> {
    let support = context.class()?.manifest.backup.as_ref();
    Ok(support.is_some_and(|it| it.restore_needs_client_restart))
}

fn in_place(context: &Context, values: &FormValues) -> Result<Proposal, Failure> {
    let (from, description) = source(context, values)?;
    let is_acknowledged = values.given(ACKNOWLEDGE).is_some();
    if needs_client_restart(context)? && !is_acknowledged {
        let message = "Clients of this engine can stop working after the restore. Confirm that you will restart the applications.";
        return Err(Failure::bad_request(message));
    }
    let spec = manifests::in_place_restore(&context.loaded.database, &from, is_acknowledged);
    let danger = format!(
        "The data is replaced with {description}. Later writes, including those made during the \
         restore, remain only on the old volumes."
    );
    let effect = "The backup is restored onto new members and verified while the old members keep \
                  serving. The database is unavailable while it switches to the new members. \
                  Services and passwords are kept.";
    let proposal = context.request("DatabaseOperation", "restore", values, spec);
    Ok(proposal.effect(effect).danger(Some(danger)))
}
