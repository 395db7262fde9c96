package container

import (
	"errors"
	"slices"
	"strings"

	"resilver/cmd/internal/clustersecret"
	"resilver/cmd/internal/install"
	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/mysql"
)

// accountStatements are the statements that the server itself runs at each start, so that no password
// of an administrator is needed. They are of this server alone, and change nothing where all
// is there. A server that is to get a copy has nothing but what it needs for that. Only the
// first primary makes the replication account; from then on the sidecar keeps it, see package
// accounts.
func (s *server) accountStatements(cfg *config.Config, phase boot.Phase, environ envLookup) ([]string, error) {
	who := install.Accounts{Flavor: s.flavor, Version: s.version, Sidecar: "root", Mysqld: mysqlUser}
	if cfg.MySQL.PasswordFile != "" {
		var err error
		if who.Password, err = secret.FromFile(cfg.MySQL.PasswordFile); err != nil {
			return nil, err
		}
	}
	out := []string{"SET SESSION sql_log_bin=0", "SET SESSION sql_mode=''"} // in which \ is an escape
	own := who.SidecarGrants(cfg)
	own.ManageAccounts = phase != boot.PhaseJoining
	for _, of := range []mysql.GrantsOptions{own, who.DonorGrants(cfg)} {
		statements, err := mysql.Grants(of)
		if err != nil {
			return nil, err
		}
		out = append(out, statements...)
	}
	ownsReplicationAccount := cfg.MySQL.Replication.User == clustersecret.ReplicationUser
	if ownsReplicationAccount { // an earlier release may have created it
		out = append(out, mysql.PasswordExpiry{User: clustersecret.ReplicationUser, Host: "%"}.NeverExpireSQL())
	}
	if !phase.IsFirstPrimary() {
		return mysql.AllowPasswordHashes(out), nil
	}
	out = append(out, "SET SESSION sql_log_bin=1") // a server that has executed nothing is no donor
	if ownsReplicationAccount {
		password, err := secret.FromFile(cfg.MySQL.Replication.PasswordFile)
		if err != nil {
			return nil, err
		}
		out = append(out, s.replicationAccountStatements(password)...)
	}
	if phase == boot.PhaseBootstrapped && findEntrypoint(environ) == "" {
		first, err := initialAccountStatements(s.flavor, environ)
		return mysql.AllowPasswordHashes(append(out, first...)), err
	}
	return mysql.AllowPasswordHashes(out), nil
}

// replicationAccountStatements returns the statements that create it. A script cannot react to validate_password, so MySQL gets
// a hash. The exception is a server with another default plugin, whose replicas may lack the TLS that
// caching_sha2_password needs.
func (s *server) replicationAccountStatements(password secret.Secret) []string {
	if s.flavor == flavorMySQL && !s.otherAuthPlugin {
		return mysql.CreateReplicationAccountByHashSQL(clustersecret.ReplicationUser, password)
	}
	return mysql.CreateReplicationAccountSQL(s.flavor, clustersecret.ReplicationUser, password)
}

// initialAccountStatements are what images usually make at a first start, for those that do not: by the
// variables that all of them know.
func initialAccountStatements(flavor string, environ envLookup) (out []string, err error) {
	value := map[string]string{}
	for _, name := range []string{"ROOT_PASSWORD", "DATABASE", "USER", "PASSWORD"} {
		for _, prefix := range []string{"MARIADB_", "MYSQL_"} {
			text, err := readVariableOrFile(environ, prefix+name)
			if err != nil {
				return nil, err
			}
			if value[name] == "" {
				value[name] = text
			}
		}
	}
	switch {
	case value["ROOT_PASSWORD"] != "":
		out = append(out, "ALTER USER root@localhost"+mysql.IdentifiedClause(flavor, secret.New(value["ROOT_PASSWORD"])))
	case flavor == flavorMySQL: // nobody but the container's root
		out = append(out, "ALTER USER root@localhost IDENTIFIED WITH auth_socket")
	}
	if value["DATABASE"] != "" {
		out = append(out, "CREATE DATABASE IF NOT EXISTS "+quote.Identifier(value["DATABASE"]))
	}
	if value["USER"] != "" && value["PASSWORD"] != "" {
		out = append(out, mysql.CreateAccountSQL(flavor, value["USER"], secret.New(value["PASSWORD"]))...)
		if value["DATABASE"] != "" {
			out = append(out, "GRANT ALL ON "+quote.Identifier(strings.ReplaceAll(value["DATABASE"], "_", `\_`))+".* TO "+quote.Literal(value["USER"])+"@'%'")
		}
	}
	return out, nil
}

// joinStatements has the statements a line each, as the server reads them.
func joinStatements(statements []string) (string, error) {
	if slices.ContainsFunc(statements, func(statement string) bool { return strings.Contains(statement, "\n") }) {
		return "", errors.New("an account name or password contains a line break")
	}
	return strings.Join(slices.Concat(statements, []string{""}), ";\n"), nil
}
