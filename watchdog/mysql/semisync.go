package mysql

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"resilver/watchdog/model"
)

// These are the prefixes of the variables for the two sides of semi-sync, as MySQL has named them since 8.0.26.
const (
	sourceSide  = "rpl_semi_sync_source_"
	replicaSide = "rpl_semi_sync_replica_"
)

// durabilitySettings are the source-side settings that determine how safe an acknowledged commit is. With wait_point
// AFTER_COMMIT, MariaDB's default, other clients may read a row that a failover then loses.
var durabilitySettings = []string{"timeout", "wait_for_replica_count", "wait_no_replica", "wait_point"}

var legacyNameReplacer = strings.NewReplacer("master", "source", "slave", "replica")

// modernName returns a variable's name in lower case, with "source" and "replica" for "master" and "slave".
func modernName(variable string) string { return legacyNameReplacer.Replace(strings.ToLower(variable)) }

// semiSyncVariables holds a server's semi-sync variables, keyed by modernName. Each Setting has the server's own name
// for the variable.
type semiSyncVariables map[string]Setting

// readSemiSyncVariables reads the variables of the loaded semi-sync plugins.
func (ss *session) readSemiSyncVariables(ctx context.Context) (semiSyncVariables, error) {
	rows, err := ss.query(ctx, "read semi-sync", `SHOW GLOBAL VARIABLES LIKE 'rpl\\_semi\\_sync\\_%'`)
	variables := semiSyncVariables{}
	for _, r := range rows {
		name := r.text("Variable_name")
		variables[modernName(name)] = Setting{Name: name, Value: r.text("Value")}
	}
	return variables, errors.Join(err, rows.err())
}

// set changes a global semi-sync variable. name must use "source" and "replica", even if the server uses "master" and
// "slave". It does nothing if the server lacks the variable, or if the variable already has the value.
func (v semiSyncVariables) set(ctx context.Context, ss *session, name, value string) (changed bool, err error) {
	current, exists := v[name]
	if !exists || current.Value == value {
		return false, nil
	}
	return true, ss.setGlobal(ctx, Setting{Name: current.Name, Value: value})
}

// readSemiSyncSettings reads the server's semi-sync variables into settings. It fills in the map settings.SemiSync only
// if rpl_semi_sync_source_enabled is on.
func (ss *session) readSemiSyncSettings(ctx context.Context, settings *model.PrimarySettings) error {
	variables, err := ss.readSemiSyncVariables(ctx)
	settings.HasSemiSyncSource = variables[sourceSide+"enabled"].Name != ""
	settings.HasSemiSyncReplica = variables[replicaSide+"enabled"].Name != ""
	settings.SemiSyncReplicaEnabled = isYes(variables[replicaSide+"enabled"].Value)
	if !isYes(variables[sourceSide+"enabled"].Value) {
		return err
	}

	settings.SemiSync = map[string]string{}
	for _, name := range durabilitySettings {
		if variable, exists := variables[sourceSide+name]; exists {
			settings.SemiSync[name] = variable.Value
		}
	}
	return err
}

// isSafer reports whether the server's own value of a semi-sync setting protects acknowledged commits better than the
// value inherited from the previous primary. name is one of durabilitySettings.
func isSafer(name, own, inherited string) bool {
	switch name {
	case "wait_point":
		return strings.EqualFold(own, "after_sync")
	case "wait_no_replica":
		return isYes(own)
	}

	ownNumber, errOwn := strconv.ParseUint(own, 10, 64)
	inheritedNumber, errInherited := strconv.ParseUint(inherited, 10, 64)
	return errOwn == nil && errInherited == nil && ownNumber > inheritedNumber
}

// replicaCountWait is how long a new primary waits for enough replicas to keep its own, larger
// wait_for_replica_count. The wait adds to the write downtime.
const replicaCountWait = 2 * time.Second

// waitForSemiSyncReplicas waits up to replicaCountWait for count semi-sync replicas to connect, and reports whether they
// have.
func (ss *session) waitForSemiSyncReplicas(ctx context.Context, count string) (bool, error) {
	want, err := strconv.Atoi(count)
	if err != nil {
		return false, err
	}

	deadline := time.Now().Add(replicaCountWait)
	for {
		rows, err := ss.query(ctx, "count semi-sync replicas", `SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync\\_%\\_clients'`)
		connected := 0
		for _, r := range rows {
			connected = r.int("Value")
		}

		err = errors.Join(err, rows.err())
		if err != nil || connected >= want || time.Now().After(deadline) {
			return connected >= want, err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// enableSemiSyncSource turns rpl_semi_sync_source_enabled on, after adopting the previous primary's semi-sync settings
// from the map inherited. The server keeps its own value of a setting if that protects commits better, such as a longer
// timeout. But it keeps a larger wait_for_replica_count only if that many replicas are connected, because every commit
// would block otherwise.
func (ss *session) enableSemiSyncSource(ctx context.Context, inherited map[string]string) error {
	variables, err := ss.readSemiSyncVariables(ctx)
	if err != nil {
		return err
	}

	for _, name := range durabilitySettings {
		value, given := inherited[name]
		if !given {
			continue
		}

		own := variables[sourceSide+name].Value
		keepOwn := isSafer(name, own, value)
		if keepOwn && name == "wait_for_replica_count" {
			if keepOwn, err = ss.waitForSemiSyncReplicas(ctx, own); err != nil {
				return err
			}
		}
		if keepOwn {
			continue
		}

		if _, err := variables.set(ctx, ss, sourceSide+name, value); err != nil {
			return err
		}
	}

	_, err = variables.set(ctx, ss, sourceSide+"enabled", "ON")
	return err
}

// InitRplRole returns the init_rpl_role that MariaDB was started with, MASTER or SLAVE. It returns "" on MySQL.
// The option is not a system variable in every release, but it shows in the status Rpl_status.
func (s *Server) InitRplRole(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (role string, err error) {
		if ss.version.flavor != flavorMariaDB {
			return "", nil
		}
		rows, err := ss.query(ctx, "read init_rpl_role", "SHOW GLOBAL STATUS LIKE 'Rpl_status'")
		for _, r := range rows {
			role = "MASTER"
			if strings.Contains(r.text("Value"), "SLAVE") {
				role = "SLAVE"
			}
		}
		return role, errors.Join(err, rows.err())
	})
}
