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

// accountStatements returns the SQL that mysqld runs at each start to create resilver's accounts, so that no
// administrator's password is needed. The statements for the sidecar's and the donor's account bypass the binary log,
// and change nothing if the accounts exist. On an empty server that awaits a clone ([boot.PhaseJoining]), the sidecar's
// account gets no privileges to manage accounts.
//
// Only a new cluster's first primary creates the replication account. The sidecar maintains the account afterwards; see
// package accounts. If the image has no entrypoint script, the first primary also creates the accounts and the database
// that the MYSQL_* and MARIADB_* environment variables ask for.
func (s *server) accountStatements(cfg *config.Config, phase boot.Phase, environ envLookup) ([]string, error) {
	statements, err := s.localAccountStatements(cfg, phase)
	if err != nil {
		return nil, err
	}

	ownsReplicationAccount := cfg.MySQL.Replication.User == clustersecret.ReplicationUser
	if ownsReplicationAccount { // an earlier release may have created the account with a password that expires
		statements = append(statements, mysql.PasswordExpiry{User: clustersecret.ReplicationUser, Host: "%"}.NeverExpireSQL())
	}
	if !phase.IsFirstPrimary() {
		return mysql.AllowPasswordHashes(statements), nil
	}

	// The remaining statements are logged, because a server that has executed no transaction cannot be a donor.
	statements = append(statements, "SET SESSION sql_log_bin=1")
	if ownsReplicationAccount {
		password, err := secret.FromFile(cfg.MySQL.Replication.PasswordFile)
		if err != nil {
			return nil, err
		}
		statements = append(statements, s.replicationAccountStatements(password)...)
	}

	if phase == boot.PhaseBootstrapped && findEntrypoint(environ) == "" {
		initial, err := initialAccountStatements(s.flavor, environ)
		return mysql.AllowPasswordHashes(append(statements, initial...)), err
	}
	return mysql.AllowPasswordHashes(statements), nil
}

// localAccountStatements returns the SQL that creates two accounts without writing to the binary log. One is the
// sidecar's, and the other serves clones to other nodes. On an empty server that awaits its first clone
// ([boot.PhaseJoining]), the sidecar gets no privileges to manage accounts.
func (s *server) localAccountStatements(cfg *config.Config, phase boot.Phase) ([]string, error) {
	accounts := install.Accounts{
		Flavor:        s.flavor,
		Version:       s.version,
		SidecarOSUser: "root",
		MysqldOSUser:  mysqlUser,
	}
	if cfg.MySQL.PasswordFile != "" {
		password, err := secret.FromFile(cfg.MySQL.PasswordFile)
		if err != nil {
			return nil, err
		}
		accounts.Password = password
	}
	sidecarAccount := accounts.SidecarGrants(cfg)
	sidecarAccount.ManageAccounts = phase != boot.PhaseJoining

	// The empty sql_mode makes sure that a backslash is an escape character.
	statements := []string{"SET SESSION sql_log_bin=0", "SET SESSION sql_mode=''"}
	for _, account := range []mysql.GrantsOptions{sidecarAccount, accounts.DonorGrants(cfg)} {
		grants, err := mysql.Grants(account)
		if err != nil {
			return nil, err
		}
		statements = append(statements, grants...)
	}
	return statements, nil
}

// replicationAccountStatements returns the SQL that creates the replication account. On MySQL the SQL contains a
// caching_sha2_password hash instead of the password: validate_password might refuse the password, and an init script
// cannot react to that. A MySQL server with another default plugin gets the password itself, as MariaDB does, because
// its replicas may lack the TLS that caching_sha2_password needs.
func (s *server) replicationAccountStatements(password secret.Secret) []string {
	if s.flavor == flavorMySQL && !s.otherAuthPlugin {
		return mysql.CreateReplicationAccountByHashSQL(clustersecret.ReplicationUser, password)
	}
	return mysql.CreateReplicationAccountSQL(s.flavor, clustersecret.ReplicationUser, password)
}

// initialAccountStatements returns the SQL that an image's entrypoint normally runs at the first start, for images that
// have no entrypoint. It supports the MARIADB_ and MYSQL_ variables that all images have in common.
func initialAccountStatements(flavor string, environ envLookup) (statements []string, err error) {
	values := map[string]string{}
	for _, name := range []string{"ROOT_PASSWORD", "DATABASE", "USER", "PASSWORD"} {
		for _, prefix := range []string{"MARIADB_", "MYSQL_"} {
			value, err := readVariableOrFile(environ, prefix+name)
			if err != nil {
				return nil, err
			}
			if values[name] == "" {
				values[name] = value
			}
		}
	}

	switch rootPassword := values["ROOT_PASSWORD"]; {
	case rootPassword != "":
		statements = append(statements, "ALTER USER root@localhost"+mysql.IdentifiedClause(flavor, secret.New(rootPassword)))
	case flavor == flavorMySQL: // only the container's root user may log in
		statements = append(statements, "ALTER USER root@localhost IDENTIFIED WITH auth_socket")
	}

	database := values["DATABASE"]
	if database != "" {
		statements = append(statements, "CREATE DATABASE IF NOT EXISTS "+quote.Identifier(database))
	}

	user, password := values["USER"], values["PASSWORD"]
	if user != "" && password != "" {
		statements = append(statements, mysql.CreateAccountSQL(flavor, user, secret.New(password))...)
		if database != "" {
			pattern := strings.ReplaceAll(database, "_", `\_`) // an underscore is a wildcard in GRANT
			statements = append(statements, "GRANT ALL ON "+quote.Identifier(pattern)+".* TO "+quote.Literal(user)+"@'%'")
		}
	}
	return statements, nil
}

// joinStatements joins the statements into a script with one statement per line, as mysqld's init file requires.
func joinStatements(statements []string) (string, error) {
	if slices.ContainsFunc(statements, func(statement string) bool { return strings.Contains(statement, "\n") }) {
		return "", errors.New("an account name or password contains a line break")
	}
	return strings.Join(slices.Concat(statements, []string{""}), ";\n"), nil
}
