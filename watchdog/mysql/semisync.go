package mysql

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"resilver/watchdog/model"
)

// The sides of semi-sync, by the names that MySQL has for their variables since 8.0.26.
const (
	sourceSide  = "rpl_semi_sync_source_"
	replicaSide = "rpl_semi_sync_replica_"
)

// durabilitySettings are the settings of the source's side that say what an acknowledged commit is worth.
// With wait_point AFTER_COMMIT, MariaDB's default, others may read a row that a failover then loses.
var durabilitySettings = []string{"timeout", "wait_for_replica_count", "wait_no_replica", "wait_point"}

var legacyNameReplacer = strings.NewReplacer("master", "source", "slave", "replica")

func modernName(variable string) string { return legacyNameReplacer.Replace(strings.ToLower(variable)) }

// semiSyncVariables are the variables that the server has, by today's names.
type semiSyncVariables map[string]Setting

func (ss *session) readSemiSyncVariables(ctx context.Context) (semiSyncVariables, error) {
	rows, err := ss.query(ctx, "read semi-sync", `SHOW GLOBAL VARIABLES LIKE 'rpl\\_semi\\_sync\\_%'`)
	out := semiSyncVariables{}
	for _, r := range rows {
		out[modernName(r.text("Variable_name"))] = Setting{r.text("Variable_name"), r.text("Value")}
	}
	return out, errors.Join(err, rows.err())
}

// set gives a variable a value, where the server has it with another.
func (v semiSyncVariables) set(ctx context.Context, ss *session, name, value string) (changed bool, err error) {
	is, has := v[name]
	if !has || is.Value == value {
		return false, nil
	}
	return true, ss.setGlobal(ctx, Setting{is.Name, value})
}

func (ss *session) readSemiSyncSettings(ctx context.Context, d *model.PrimarySettings) error {
	v, err := ss.readSemiSyncVariables(ctx)
	d.HasSemiSyncSource, d.HasSemiSyncReplica = v[sourceSide+"enabled"].Name != "", v[replicaSide+"enabled"].Name != ""
	if d.SemiSyncReplicaEnabled = isYes(v[replicaSide+"enabled"].Value); !isYes(v[sourceSide+"enabled"].Value) {
		return err
	}
	d.SemiSync = map[string]string{}
	for _, name := range durabilitySettings {
		if is, has := v[sourceSide+name]; has {
			d.SemiSync[name] = is.Value
		}
	}
	return err
}

// isSafer reports whether a server's own value of a setting in durabilitySettings protects acknowledged
// commits better than the value that comes with the primary role.
func isSafer(name, own, inherited string) bool {
	switch name {
	case "wait_point":
		return strings.EqualFold(own, "after_sync")
	case "wait_no_replica":
		return isYes(own)
	}
	a, errOwn := strconv.ParseUint(own, 10, 64)
	b, errInherited := strconv.ParseUint(inherited, 10, 64)
	return errOwn == nil && errInherited == nil && a > b
}

// replicaCountWait is how long a new primary waits for enough replicas to keep its own, larger
// wait_for_replica_count. The wait adds to the write downtime.
const replicaCountWait = 2 * time.Second

// waitForSemiSyncReplicas reports whether count semi-sync replicas are connected within replicaCountWait.
func (ss *session) waitForSemiSyncReplicas(ctx context.Context, count string) (bool, error) {
	want, err := strconv.Atoi(count)
	if err != nil {
		return false, err
	}
	for deadline := time.Now().Add(replicaCountWait); ; time.Sleep(20 * time.Millisecond) {
		rows, err := ss.query(ctx, "count semi-sync replicas", `SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync\\_%\\_clients'`)
		connected := 0
		for _, r := range rows {
			connected = r.int("Value")
		}
		if err = errors.Join(err, rows.err()); err != nil || connected >= want || time.Now().After(deadline) {
			return connected >= want, err
		}
	}
}

// enableSemiSyncSource enables the source side of semi-sync. Each setting gets the safer of the
// server's own value and the given one. The exception is a larger wait_for_replica_count that the
// connected replicas cannot meet: it would block every commit, so the given count is used.
func (ss *session) enableSemiSyncSource(ctx context.Context, settings map[string]string) error {
	v, err := ss.readSemiSyncVariables(ctx)
	for _, name := range durabilitySettings {
		value, given := settings[name]
		if !given || err != nil {
			continue
		}
		own := v[sourceSide+name].Value
		keep := isSafer(name, own, value)
		if keep && name == "wait_for_replica_count" {
			keep, err = ss.waitForSemiSyncReplicas(ctx, own)
		}
		if !keep && err == nil {
			_, err = v.set(ctx, ss, sourceSide+name, value)
		}
	}
	if err == nil {
		_, err = v.set(ctx, ss, sourceSide+"enabled", "ON")
	}
	return err
}

// EnableSemiSyncReplica turns the source's side of a closed server off, for which its applier would wait, and
// the replica's on, which counts from the receiver's next start: anew says that it was off.
func (s *Server) EnableSemiSyncReplica(ctx context.Context) (anew bool, err error) {
	return inSession(ctx, s, func(ss *session) (bool, error) {
		v, err := ss.readSemiSyncVariables(ctx)
		if err == nil { // else clients whose commits wait would be told that a replica has them
			err = ss.requireReadOnly(ctx)
		}
		if err == nil {
			_, err = v.set(ctx, ss, sourceSide+"enabled", "OFF")
		}
		if err != nil {
			return false, err
		}
		return v.set(ctx, ss, replicaSide+"enabled", "ON")
	})
}

// InitRplRole is the init_rpl_role that MariaDB was started with, MASTER or SLAVE; empty on MySQL.
// The option is not a system variable in every release, but it shows in the status Rpl_status.
func (s *Server) InitRplRole(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (role string, err error) {
		if ss.version.flavor != flavorMariaDB {
			return "", nil
		}
		rows, err := ss.query(ctx, "read init_rpl_role", "SHOW GLOBAL STATUS LIKE 'Rpl_status'")
		for _, r := range rows {
			if role = "MASTER"; strings.Contains(r.text("Value"), "SLAVE") {
				role = "SLAVE"
			}
		}
		return role, errors.Join(err, rows.err())
	})
}
