package mysql

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"resilver/config/quote"
)

// Installation lists the changes that prepare a server for resilver and need no restart.
type Installation struct {
	Plugins  []string // the plugins to load, of clone and auth_socket; MySQL only
	Accounts []GrantsOptions
	// NeverExpire are existing accounts to exempt from password expiry.
	NeverExpire []PasswordExpiry
	Globals     map[string]string // the variables to set, such as binlog_format to ROW
}

// pluginFiles are the libraries of the plugins that MySQL needs.
var pluginFiles = map[string]string{"clone": "mysql_clone.so", "auth_socket": "auth_socket.so"}

// PluginOptions returns the option file lines that make MySQL load the plugins at every start.
func PluginOptions(plugins []string) []string {
	options := []string{}
	for _, name := range plugins {
		options = append(options, "plugin_load_add="+pluginFiles[name])
	}
	return options
}

// Install loads the plugins, creates the accounts and sets the global variables that the installation argument lists,
// on this server only. It needs an administrator's account. On a MySQL replica it turns super_read_only off for a
// moment, while read_only stays on.
//
// Nothing is written to the binary log, because a replicated account that authenticates with a plugin would stop every
// replica that lacks the plugin.
func (s *Server) Install(ctx context.Context, installation Installation) error {
	return s.withSession(ctx, func(ss *session) error {
		statements, err := installation.statements(ss.version.number)
		if err != nil {
			return err
		}

		restoreSuperReadOnly, err := ss.suspendSuperReadOnly(ctx)
		if err != nil {
			return err
		}
		for _, stmt := range statements {
			if err := ss.execAccountStatement(ctx, stmt.what, stmt.text); err != nil {
				return errors.Join(redactAccountPasswords(err, installation.Accounts), restoreSuperReadOnly())
			}
		}
		if err := restoreSuperReadOnly(); err != nil {
			return err
		}

		for _, name := range slices.Sorted(maps.Keys(installation.Globals)) {
			if err := ss.exec(ctx, changeTimeout, "set "+name, "SET GLOBAL "+name+" = "+installation.Globals[name]); err != nil {
				return err
			}
		}
		return nil
	})
}

// statements returns the statements that load the plugins and set up the accounts on a server of this version.
func (inst Installation) statements(version int) ([]statement, error) {
	var statements []statement
	add := func(what, text string) { statements = append(statements, statement{what: what, text: text}) }

	for _, name := range inst.Plugins {
		add("load the plugin "+name, "INSTALL PLUGIN "+name+" SONAME "+quote.Literal(pluginFiles[name]))
		// From the next start on, an option loads the plugin. If mysql.plugin listed it too, the server would log an
		// error at every start.
		add("remove the plugin "+name+" from mysql.plugin", "DELETE FROM mysql.plugin WHERE name = "+quote.Literal(name))
	}

	for _, account := range inst.Accounts {
		account.Version = version
		texts, err := Grants(account)
		if err != nil {
			return nil, err
		}
		for _, text := range texts {
			add("create the account "+account.Name+"@localhost", text)
		}
	}

	for _, account := range inst.NeverExpire {
		add("turn off password expiry for "+account.String(), account.NeverExpireSQL())
	}
	return statements, nil
}

func redactAccountPasswords(err error, accounts []GrantsOptions) error {
	for _, account := range accounts {
		err = redactPassword(err, account.Password)
	}
	return err
}

// suspendSuperReadOnly lets an administrator write to a read-only MySQL server until restore is called. If the server has
// been made writable in the meantime, restore leaves it writable.
func (ss *session) suspendSuperReadOnly(ctx context.Context) (restore func() error, err error) {
	before, err := ss.version.accessVariables(ctx, ss)
	if err != nil || !before.SuperReadOnly || ss.version.flavor != flavorMySQL {
		return func() error { return nil }, err
	}

	restore = func() error {
		ctx := context.WithoutCancel(ctx)
		return ss.server.retryOnTimeout(ctx, func(ss *session) error {
			return ss.exec(ctx, changeTimeout, "restore super_read_only", "SET GLOBAL super_read_only = @@GLOBAL.read_only")
		})
	}

	err = ss.exec(ctx, changeTimeout, "turn off super_read_only temporarily", "SET GLOBAL super_read_only = OFF")
	if err != nil {
		return nil, errors.Join(err, restore())
	}
	return restore, nil
}

// Variables returns the values of the named global variables. It omits those that the server does not have.
func (s *Server) Variables(ctx context.Context, names ...string) (map[string]string, error) {
	return inSession(ctx, s, func(ss *session) (map[string]string, error) {
		rows, err := ss.query(ctx, "read variables",
			"SHOW GLOBAL VARIABLES WHERE Variable_name IN ('"+strings.Join(names, "', '")+"')")
		if err != nil {
			return nil, err
		}
		values := map[string]string{}
		for _, r := range rows {
			values[r.text("Variable_name")] = r.text("Value")
		}
		return values, rows.err()
	})
}

// CheckAdminPrivileges returns an error unless the account with which s logs in has the CREATE USER privilege.
func (s *Server) CheckAdminPrivileges(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error { return ss.requirePrivilege(ctx, "CREATE USER") })
}

// InactivePlugins returns the plugins that resilver needs and MySQL has not loaded. MariaDB needs none.
func (s *Server) InactivePlugins(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		if ss.version.flavor != flavorMySQL {
			return nil, nil
		}
		plugins, err := ss.activePlugins(ctx)
		if err != nil {
			return nil, err
		}

		missing := maps.Clone(pluginFiles)
		for _, p := range plugins {
			delete(missing, p.name)
		}
		return slices.Sorted(maps.Keys(missing)), nil
	})
}
