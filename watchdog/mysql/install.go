package mysql

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"resilver/config/quote"
)

// Installation is what resilver needs in a server, as far as it can be had without a
// restart.
type Installation struct {
	Plugins  []string // of clone and auth_socket, those that are not active; MySQL alone
	Accounts []GrantsOptions
	// NeverExpire are existing accounts to exempt from password expiry.
	NeverExpire []PasswordExpiry
	Globals     map[string]string // variables and their values, such as binlog_format and ROW
}

// pluginFiles are the libraries of the plugins that MySQL needs.
var pluginFiles = map[string]string{"clone": "mysql_clone.so", "auth_socket": "auth_socket.so"}

// PluginOptions are the options by which MySQL loads plugins at every start.
func PluginOptions(plugins []string) []string {
	out := []string{}
	for _, name := range plugins {
		out = append(out, "plugin_load_add="+pluginFiles[name])
	}
	return out
}

// Install puts it into this server alone: sessions write no binary log. Replicated,
// an account that is known by a plugin would stop every replica that lacks that
// plugin. On a replica of MySQL super_read_only is off for that moment, read_only
// stays on. It needs an administrator's account.
func (s *Server) Install(ctx context.Context, e Installation) error {
	return s.withSession(ctx, func(ss *session) (err error) {
		var list []statement
		for _, name := range e.Plugins {
			// From the next start on an option loads it; a server that has it in its
			// table as well logs an error at each.
			list = append(list, statement{what: "load the plugin " + name, text: "INSTALL PLUGIN " + name + " SONAME " + quote.Literal(pluginFiles[name])},
				statement{what: "remove the plugin " + name + " from mysql.plugin", text: "DELETE FROM mysql.plugin WHERE name = " + quote.Literal(name)})
		}
		for _, o := range e.Accounts {
			o.Version = ss.version.number
			texts, err := Grants(o)
			if err != nil {
				return err
			}
			for _, text := range texts {
				list = append(list, statement{what: "create the account " + o.Name + "@localhost", text: text})
			}
		}
		for _, account := range e.NeverExpire {
			list = append(list, statement{what: "turn off password expiry for " + account.String(), text: account.NeverExpireSQL()})
		}
		reopen, err := ss.suspendSuperReadOnly(ctx)
		if err != nil {
			return err
		}
		for _, st := range list {
			if err := ss.identifies(ctx, st.what, st.text); err != nil {
				return errors.Join(redactAccountPasswords(err, e.Accounts), reopen())
			}
		}
		if err := reopen(); err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(e.Globals)) {
			if err := ss.exec(ctx, changeTimeout, "set "+name, "SET GLOBAL "+name+" = "+e.Globals[name]); err != nil {
				return err
			}
		}
		return nil
	})
}

func redactAccountPasswords(err error, accounts []GrantsOptions) error {
	for _, o := range accounts {
		err = redactPassword(err, o.Password)
	}
	return err
}

// suspendSuperReadOnly lets an administrator write to a read-only server; close ends that.
// A server that was made writable meanwhile stays so.
func (ss *session) suspendSuperReadOnly(ctx context.Context) (reopen func() error, err error) {
	before, err := ss.version.accessVariables(ctx, ss)
	if err != nil || !before.SuperReadOnly || ss.version.flavor != flavorMySQL {
		return func() error { return nil }, err
	}
	restore := func() error {
		ctx := context.WithoutCancel(ctx)
		return ss.s.retryOnTimeout(ctx, func(ss *session) error {
			return ss.exec(ctx, changeTimeout, "restore super_read_only", "SET GLOBAL super_read_only = @@GLOBAL.read_only")
		})
	}
	if err := ss.exec(ctx, changeTimeout, "turn off super_read_only temporarily", "SET GLOBAL super_read_only = OFF"); err != nil {
		return nil, errors.Join(err, restore())
	}
	return restore, nil
}

// Variables returns the global variables of these names that the server has.
func (s *Server) Variables(ctx context.Context, names ...string) (map[string]string, error) {
	return inSession(ctx, s, func(ss *session) (map[string]string, error) {
		rows, err := ss.query(ctx, "read variables", "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('"+strings.Join(names, "', '")+"')")
		if err != nil {
			return nil, err
		}
		out := map[string]string{}
		for _, r := range rows {
			out[r.text("Variable_name")] = r.text("Value")
		}
		return out, rows.err()
	})
}

// CheckAdminPrivileges says why this account cannot make others.
func (s *Server) CheckAdminPrivileges(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error { return ss.requirePrivilege(ctx, "CREATE USER") })
}

// InactivePlugins are those of Installation that MySQL has not loaded; MariaDB needs none.
func (s *Server) InactivePlugins(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		if ss.version.flavor != flavorMySQL {
			return nil, nil
		}
		rows, err := ss.query(ctx, "read plugins", "SELECT PLUGIN_NAME AS name FROM information_schema.PLUGINS WHERE PLUGIN_STATUS = 'ACTIVE'")
		if err != nil {
			return nil, err
		}
		missing := maps.Clone(pluginFiles)
		for _, r := range rows {
			delete(missing, r.text("name"))
		}
		return slices.Sorted(maps.Keys(missing)), rows.err()
	})
}
