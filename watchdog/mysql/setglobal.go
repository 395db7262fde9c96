package mysql

import (
	"context"
	"regexp"
	"slices"
	"strings"
)

// Setting is a global variable that was set by a statement, in no file: it ends
// with the process.
type Setting struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// RuntimeSettings lists what statements have set globally, and no file keeps.
func (s *Server) RuntimeSettings(ctx context.Context) ([]Setting, error) {
	return inSession(ctx, s, func(ss *session) ([]Setting, error) {
		rows, err := ss.query(ctx, "read variables set at runtime", ss.version.syntax().listRuntimeVariables)
		if err != nil {
			return nil, err
		}
		var out []Setting
		for _, r := range rows {
			one := Setting{strings.ToLower(r.text("name")), r.text("value")}
			if variableNamePattern.MatchString(one.Name) && !slices.Contains(stateVariables, one.Name) && !secretVariablePattern.MatchString(one.Name) {
				out = append(out, one)
			}
		}
		return out, rows.err()
	})
}

// stateVariables are variables that say where a server stands, not how it is set.
var stateVariables = []string{"read_only", "super_read_only", "offline_mode", "gtid_purged", "gtid_slave_pos", "gtid_binlog_state"}

// errorSkippingVariables let a replica go on past its errors. One with a new copy has none, and
// the next must be seen.
var errorSkippingVariables = []string{"slave_exec_mode", "replica_exec_mode"}

var (
	variableNamePattern        = regexp.MustCompile(`^[a-z0-9_.]+$`)
	secretVariablePattern      = regexp.MustCompile(`password|secret|token|credential`)
	replicationVariablePattern = regexp.MustCompile(`^(rpl_semi_sync|replica|slave|relay_log|sync_relay_log|sync_source|sync_master|gtid)_`)
	integerPattern             = regexp.MustCompile(`^-?[0-9]+$`)
)

// RestoreSettings sets those of the settings that are for replication, while no thread
// runs, and returns what is lost: the names of the others that now have another
// value, and of those that the server does not take.
func (s *Server) RestoreSettings(ctx context.Context, settings []Setting) (lost []string, err error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		var lost []string
		for _, one := range settings {
			if !variableNamePattern.MatchString(one.Name) {
				continue
			}
			now, err := ss.queryRow(ctx, "read "+one.Name, "SHOW GLOBAL VARIABLES WHERE Variable_name = ?", one.Name)
			if err == nil && now.text("Value") == one.Value {
				continue
			}
			again := replicationVariablePattern.MatchString(one.Name) && !slices.Contains(errorSkippingVariables, one.Name)
			if err == nil && again {
				err = ss.setGlobal(ctx, one)
			}
			if ctx.Err() != nil {
				return lost, context.Cause(ctx)
			}
			if err != nil || !again {
				lost = append(lost, one.Name)
			}
		}
		return lost, nil
	})
}

func (ss *session) setGlobal(ctx context.Context, one Setting) error {
	if integerPattern.MatchString(one.Value) { // as text a server refuses it
		return ss.exec(ctx, slowTimeout, "set "+one.Name, "SET GLOBAL "+one.Name+" = "+one.Value)
	}
	return ss.exec(ctx, slowTimeout, "set "+one.Name, "SET GLOBAL "+one.Name+" = ?", one.Value)
}
