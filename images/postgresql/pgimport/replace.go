// For an import that replaces its source, as in a blue/green upgrade. The source is a Database with
// the same secrets and accounts. Everything that it has must be copied, or must block the import.

package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

func replacesSource() bool { return param("REPLACES_SOURCE") == "true" }

// The source's setting blue_green_source lets this role read the tables. The role app is not given
// REPLICATION, because that would let the application copy all files.
const replicationRole = "replication"

const dropOrUpgradeInPlace = ". Remove them, or upgrade in place"

var lossBlockers = []rule{
	{`select datname::text from pg_database
		where datname not in (current_database(), 'postgres', 'template0', 'template1')`,
		"These databases would be lost: %s" + dropOrUpgradeInPlace},
	// The slots of members differ from the leader's name only in the ordinal.
	{`select slot_name::text from pg_replication_slots where not temporary and case slot_type
		when 'logical' then slot_name !~ '^backlot_retain_|^pg_\d+_sync_'
			and slot_name !~ '^` + staging + "_" + param("ID") + `_'
		else rtrim(slot_name, '0123456789')
			<> rtrim(translate(current_setting('cluster_name'), '-', '_'), '0123456789') end`,
		"These replication slots would be lost: %s. Let their consumers finish, and drop them"},
	{"select gid from pg_prepared_xacts",
		"These prepared transactions would be lost: %s. Commit them or roll them back"},
	{`select 'publication ' || pubname from pg_publication where pubname !~ '^backlot_import_'
		union all select 'subscription ' || subname from pg_subscription
		union all select 'event trigger ' || evtname from pg_event_trigger
		union all select 'security label on ' || objname from pg_seclabels
		union all select 'extension pg_cron' from pg_extension where extname = 'pg_cron'`,
		"These objects would be lost: %s" + dropOrUpgradeInPlace},
	{`select id::regclass::text from pg_extension, unnest(extconfig, extcondition) it (id, filter)
		where case when extname = 'pg_cron' then false else query_to_xml(
			format('select 1 from %s %s limit 1', id::regclass, filter), false, true, '')::text <> '' end`,
		"The rows that were added to these tables of extensions would be lost: %s" +
			dropOrUpgradeInPlace},
	{withObjects + `select pg_describe_object(class, id, 0) from object
		where id >= 16384 and owner not in ('app'::regrole, 'pg_database_owner'::regrole)
			and not exists (select from pg_depend
				where (classid, objid) = (class, id) and deptype in ('e', 'i'))`,
		"These objects would lose their owner: %s. Make app their owner, or upgrade in place"},
	{withObjects + `select pg_describe_object(class, id, 0) from object
		left join pg_init_privs on (classoid, objoid, objsubid) = (class, id, 0),
		coalesce(initprivs, acldefault(kind::"char", owner)) initial
		where owner not in ('app'::regrole, 'pg_database_owner'::regrole)
			and not (acl @> initial and initial @> acl)`,
		"The superuser's changes to the privileges on %s would be lost" + dropOrUpgradeInPlace},
}

const withObjects = `with object (class, id, owner, acl, kind) as (select * from (
		select tableoid, oid, relowner, relacl, 'r', relnamespace as schema from pg_class
			where relkind not in ('i', 'I', 't')
		union all select tableoid, oid, proowner, proacl, 'f', pronamespace from pg_proc
		union all select tableoid, oid, typowner, typacl, 'T', typnamespace from pg_type
		union all select tableoid, oid, nspowner, nspacl, 'n', oid from pg_namespace) it
	where schema::regnamespace::text !~ '^(pg_(toast_)?temp_|information_schema$)') `

// rolesQuery describes what `found`, the settings and the verb `account` must have created here.
const rolesQuery = `select concat_ws(' ', 'role', rolname, case when rolsuper then 'SUPERUSER' end,
		case when not rolinherit then 'NOINHERIT' end, case when rolcreatedb then 'CREATEDB' end,
		case when rolcreaterole then 'CREATEROLE' end, case when rolbypassrls then 'BYPASSRLS' end,
		case when rolreplication and rolname <> 'app' then 'REPLICATION' end,
		'CONNECTION LIMIT ' || nullif(rolconnlimit, -1),
		'VALID UNTIL ' || nullif(rolvaliduntil, 'infinity'))
	from pg_roles where oid >= 16384 and rolname <> 'replication'
	union all select format('membership of %s in %s', member::regrole, roleid::regrole)
		from pg_auth_members where member >= 16384
			and (member::regrole::text, roleid::regrole::text) <> ('replication', 'app')
	union all select format('privilege of %s on the parameter %s', grantee::regrole, parname)
		from pg_parameter_acl, aclexplode(paracl)
		where grantee <> grantor and ($1 or parname <> 'session_replication_role')`

// The properties of roles and of the database, which pg_dump omits. Poolers need the same password
// hashes, including their salts, to log in on behalf of the clients that they hold.
const propertiesQuery = `select jsonb_build_object('limit', datconnlimit,
	'comment', shobj_description(d.oid, 'pg_database'),
	'grants', array(select jsonb_build_array(coalesce(rolname, 'public'), privilege_type, is_grantable)
		from aclexplode(datacl) left join pg_roles r on r.oid = grantee),
	'settings', array(select jsonb_build_array(rolname, setdatabase <> 0, setconfig::text)
		from pg_db_role_setting left join pg_roles r on r.oid = setrole
		where setdatabase in (0, d.oid) and rolname is distinct from 'replication'),
	'passwords', (select jsonb_object_agg(rolname, rolpassword) from pg_authid
		where rolpassword is not null and not rolsuper and rolname <> 'replication'))::text
	from pg_database d where datname = $1`

// Settings are stored directly, because ALTER ROLE would quote the values of lists again.
const applyPropertiesQuery = `select statement from cast($1::text as jsonb) p, lateral (
	select format('alter database app connection limit %s; comment on database app is %L',
		(p->>'limit')::int, p->>'comment')
	union all select format('grant %I on database app to %I %s', lower(it->>1), it->>0,
			case when (it->2)::bool then 'with grant option' end)
		from jsonb_array_elements(p->'grants') it
		where it->>0 = 'public' or it->>0 in (select rolname from pg_roles)
	union all select format('delete from pg_db_role_setting where (setdatabase, setrole) = (%s, %s);
			insert into pg_db_role_setting values (%1$s, %2$s, %L)',
			coalesce(d.oid, 0), coalesce(r.oid, 0), it->>2)
		from jsonb_array_elements(p->'settings') it left join pg_roles r on rolname = it->>0
			left join pg_database d on datname = 'app' and (it->1)::bool
		where r.oid is not null or it->>0 is null
	union all select format('alter role %I password %L', key, value)
		from jsonb_each_text(p->'passwords') join pg_roles on rolname = key and rolcanlogin
	) generated (statement)`

// findLosses returns blockers. It also reads the properties, which `open` applies.
func (im *importer) findLosses() ([]string, error) {
	losses, err := applyRules(im.source, lossBlockers, nil)
	theirs, sourceErr := column[string](im.source, rolesQuery, true)
	ours, ownErr := column[string](im.admin, rolesQuery, false)
	if err = errors.Join(err, sourceErr, ownErr); err != nil {
		return nil, err
	}
	missing := slices.DeleteFunc(theirs, func(it string) bool { return slices.Contains(ours, it) })
	if len(missing) > 0 {
		losses = append(losses, "These roles and privileges would be lost, unless a DatabaseAccount "+
			"creates them: "+summarize(missing)+dropOrUpgradeInPlace)
	}
	// The role app can neither connect to this database nor read password hashes.
	shared, err := connect(replicationConninfo() + " dbname=postgres")
	defer shared.close()
	if err != nil {
		return nil, fmt.Errorf("cannot connect to the source's database postgres: %w", err)
	}
	others, err := applyRules(shared, []rule{{
		withRelations + "select name from relation where name <> 'public.backlot_import'",
		"These tables in the database postgres would be lost: %s" + dropOrUpgradeInPlace}}, nil)
	if err == nil {
		im.Properties, err = value[string](shared, propertiesQuery, param("DATABASE"))
	}
	return append(losses, others...), err
}

// Lines of a dump that change although the schema does not.
var volatileLines = regexp.MustCompile(`(?m)^(\\(un)?restrict|-- Dumped) .*$`)

// dumpDigest is slower than schemaQuery, but also covers privileges, comments and rare objects.
func dumpDigest() (string, error) {
	if !replacesSource() {
		return "", nil
	}
	schema, err := runTool(exec.Command("pg_dump", "--schema-only", "--no-publications",
		"--lock-wait-timeout=5s", "--dbname", sourceConninfo()))
	return fmt.Sprintf("%x", sha256.Sum256(volatileLines.ReplaceAll(schema, nil))), err
}

var errOutdated = refuse("the source's schema or privileges have changed during the import. %s",
	startOver)

func (im *importer) requireNoLosses() error {
	if !replacesSource() {
		return nil
	}
	losses, err := im.findLosses()
	if err != nil {
		return err
	} else if len(losses) > 0 {
		return refuse("%s", strings.Join(losses, ". "))
	}
	digest, err := dumpDigest()
	if err == nil && digest != im.DumpDigest {
		im.IsOutdated = true
		return errors.Join(errOutdated, im.save())
	}
	return err
}
