package mysql

import (
	"context"
	"regexp"
	"slices"
	"strings"
)

// Setting is a global variable and its value. A value that was set with SQL and is in no file is lost when mysqld
// exits.
type Setting struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// RuntimeSettings lists the global variables that were set with SQL and are not stored in any file. It omits variables
// that describe the server's state, and those that may contain secrets.
func (s *Server) RuntimeSettings(ctx context.Context) ([]Setting, error) {
	return inSession(ctx, s, func(ss *session) ([]Setting, error) {
		rows, err := ss.query(ctx, "read variables set at runtime", ss.version.syntax().listRuntimeVariables)
		if err != nil {
			return nil, err
		}

		var settings []Setting
		for _, r := range rows {
			setting := Setting{Name: strings.ToLower(r.text("name")), Value: r.text("value")}
			isOmitted := slices.Contains(stateVariables, setting.Name) || secretVariablePattern.MatchString(setting.Name)
			if variableNamePattern.MatchString(setting.Name) && !isOmitted {
				settings = append(settings, setting)
			}
		}
		return settings, rows.err()
	})
}

// stateVariables describe a server's current state rather than its configuration.
var stateVariables = []string{"read_only", "super_read_only", "offline_mode", "gtid_purged", "gtid_slave_pos", "gtid_binlog_state"}

// errorSkippingVariables let a replica continue past errors. They are not restored, because a rebuilt replica has no
// such errors, and the next one must be noticed.
var errorSkippingVariables = []string{"slave_exec_mode", "replica_exec_mode"}

var (
	variableNamePattern        = regexp.MustCompile(`^[a-z0-9_.]+$`)
	secretVariablePattern      = regexp.MustCompile(`password|secret|token|credential`)
	replicationVariablePattern = regexp.MustCompile(`^(rpl_semi_sync|replica|slave|relay_log|sync_relay_log|sync_source|sync_master|gtid)_`)
	integerPattern             = regexp.MustCompile(`^-?[0-9]+$`)
)

// RestoreSettings sets global replication variables back to the given values. It skips variables that do not concern
// replication, and those that make the applier ignore errors. The replication threads must be stopped. It returns the
// names of the variables that still differ from the given value, because they were skipped or the server rejected the
// value.
func (s *Server) RestoreSettings(ctx context.Context, settings []Setting) (lost []string, err error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		var lost []string
		for _, setting := range settings {
			name := setting.Name
			if !variableNamePattern.MatchString(name) {
				continue
			}
			current, err := ss.queryRow(ctx, "read "+name, "SHOW GLOBAL VARIABLES WHERE Variable_name = ?", name)
			if err == nil && current.text("Value") == setting.Value {
				continue
			}

			shouldRestore := replicationVariablePattern.MatchString(name) && !slices.Contains(errorSkippingVariables, name)
			if err == nil && shouldRestore {
				err = ss.setGlobal(ctx, setting)
			}

			if ctx.Err() != nil {
				return lost, context.Cause(ctx)
			}
			if err != nil || !shouldRestore {
				lost = append(lost, name)
			}
		}
		return lost, nil
	})
}

// setGlobal runs SET GLOBAL. An integer is sent without quotes, because the server rejects a string for a numeric
// variable.
func (ss *session) setGlobal(ctx context.Context, setting Setting) error {
	if integerPattern.MatchString(setting.Value) {
		return ss.exec(ctx, slowTimeout, "set "+setting.Name, "SET GLOBAL "+setting.Name+" = "+setting.Value)
	}
	return ss.exec(ctx, slowTimeout, "set "+setting.Name, "SET GLOBAL "+setting.Name+" = ?", setting.Value)
}
