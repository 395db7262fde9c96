package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os/user"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/install"
	"resilver/config"
	"resilver/config/quote"
	"resilver/watchdog/mysql"
	"resilver/watchdog/series"
)

// grantsOutput is one account in the JSON of grants.
type grantsOutput struct {
	Role       string   `json:"role"`
	Account    string   `json:"account"`
	Statements []string `json:"statements"`
}

func (a *app) grantsCommand() *cobra.Command {
	var configFile, passwordFile, releaseSeries, debianConfig string
	var accounts install.Accounts
	var roles []string
	c := &cobra.Command{
		Use:     "grants",
		GroupID: "setup",
		Args:    cobra.NoArgs,
		Short:   "Print the SQL that creates resilver's accounts with minimal privileges",
		RunE: func(c *cobra.Command, _ []string) error {
			if accounts.Flavor != "mysql" && accounts.Flavor != "mariadb" {
				return &usageError{fmt.Errorf("unknown flavor %q: use mysql or mariadb", accounts.Flavor)}
			}
			if c.Flags().Changed("maintenance-login") {
				return a.printMaintenanceGrants(debianConfig, accounts.Flavor)
			}

			cfg := config.Default()
			if configFile != "" {
				var err error
				if cfg, err = config.LoadFile(configFile); err != nil {
					return &usageError{hintIfNotExist(err, "specify an existing file with --config FILE, or omit the flag to use the defaults")}
				}
			}
			if err := a.applyGrantsFlags(&accounts, passwordFile, releaseSeries); err != nil {
				return err
			}
			return a.printGrants(cfg, accounts, roles)
		},
	}

	c.Flags().StringVar(&configFile, "config", "",
		"read account and user names from this configuration file instead of using the defaults")
	c.Flags().StringVar(&passwordFile, "password-file", "",
		"file with the password for the sidecar's account; the output contains the password, or its hash on MariaDB")
	c.Flags().StringVar(&accounts.SidecarOSUser, "os-user", "",
		"system user that runs the sidecar (default: the current user)")
	c.Flags().StringVar(&accounts.Flavor, "flavor", "mysql", "mysql | mariadb")
	c.Flags().StringVar(&releaseSeries, "series", "",
		"release series of the servers, such as 8.0 (default: the newest)")
	c.Flags().StringVar(&accounts.MysqldOSUser, "mysqld-user", "mysql",
		"MariaDB: system user that mysqld runs as; the donor account is named after it")
	c.Flags().StringSliceVar(&roles, "role", []string{"sidecar", "donor"},
		"accounts to print: sidecar (for the sidecar itself) | donor (for cloning from this server)")
	c.Flags().StringVar(&debianConfig, "maintenance-login", "",
		"instead, print SQL that restores the debian-sys-maint login in this debian.cnf on one server, without a GTID; the output contains the password's hash")
	return c
}

// applyGrantsFlags sets the fields of accounts that `resilver grants` derives from its flags: the password from
// --password-file, the server version from --series, and the default for --os-user.
func (a *app) applyGrantsFlags(accounts *install.Accounts, passwordFile, releaseSeries string) error {
	if passwordFile != "" {
		password, err := readPasswordFile(a.Stderr, passwordFile)
		if err != nil {
			return &usageError{hintIfNotExist(err, "create the file first, with mode 0600 and the password in it")}
		}
		accounts.Password = password
	}

	if accounts.SidecarOSUser == "" {
		currentUser, err := user.Current()
		if err != nil {
			return fmt.Errorf("look up the current user: %w; specify the sidecar's user with --os-user", err)
		}
		accounts.SidecarOSUser = currentUser.Username
	}

	if releaseSeries != "" {
		number, err := series.Parse(releaseSeries)
		accounts.Version = number*100 + 99 // the last possible release of the series
		if err != nil || !series.Supported(accounts.Flavor, accounts.Version) {
			return &usageError{fmt.Errorf("--series %s is not a supported %s release series; use the first two numbers of the server version, such as 8.0",
				releaseSeries, series.Engine(accounts.Flavor))}
		}
	}
	return nil
}

// printGrants prints the SQL that creates the account of each role, "sidecar" or "donor".
func (a *app) printGrants(cfg *config.Config, accounts install.Accounts, roles []string) error {
	out := []grantsOutput{}
	for _, role := range roles {
		grants, err := grantsForRole(cfg, accounts, role)
		if err != nil {
			return err
		}
		out = append(out, grants)
	}
	if len(out) == 0 {
		return &usageError{errors.New("no role specified: use sidecar or donor")}
	}
	if a.wantsJSON() {
		return a.printJSON(out)
	}

	a.printf("-- Run these on the primary; they replicate.")
	if accounts.Flavor == "mysql" {
		a.printf(" Every server needs the plugins auth_socket and\n-- mysql_clone, loaded by its option file: plugin_load_add=auth_socket.so and plugin_load_add=mysql_clone.so")
	}
	a.printf("\n")

	for _, grants := range out {
		text := quote.Comment(grants.Role + ": " + grants.Account)
		for _, statement := range grants.Statements {
			if strings.Contains(statement, `\`) {
				text += "SET sql_mode = '';\n" // with NO_BACKSLASH_ESCAPES, a backslash is not an escape character
			}
			text += quote.Statement(statement)
		}
		_, _ = io.WriteString(a.Stdout, "\n"+text)
	}
	return nil
}

// grantsForRole returns the account name and the SQL statements for one of resilver's database accounts: "sidecar" for
// the sidecar's own, or "donor" for the one used to clone from this server.
func grantsForRole(cfg *config.Config, accounts install.Accounts, role string) (grantsOutput, error) {
	var opts mysql.GrantsOptions
	switch role {
	case "sidecar":
		opts = accounts.SidecarGrants(cfg)
	case "donor":
		opts = accounts.DonorGrants(cfg)
	default:
		return grantsOutput{}, &usageError{fmt.Errorf("unknown role %q: use sidecar or donor", role)}
	}

	statements, err := mysql.Grants(opts)
	if errors.Is(err, mysql.ErrNoPassword) {
		exampleFile := cmp.Or(cfg.MySQL.PasswordFile, bundle.ConfigDir+bundle.PasswordFile)
		return grantsOutput{}, &usageError{fmt.Errorf("%s@localhost needs a password: specify --password-file FILE, such as %s",
			opts.Name, exampleFile)}
	}
	if err != nil {
		return grantsOutput{}, err
	}
	return grantsOutput{Role: role, Account: opts.Name + "@localhost", Statements: mysql.AllowPasswordHashes(statements)}, nil
}

// debianConfigPath returns the path of debian.cnf, the file with Debian's maintenance login for mysqld. Tests override
// the path with the environment variable RESILVER_DEBIAN_CNF.
func (a *app) debianConfigPath() string {
	for _, variable := range slices.Backward(a.Environ) {
		if path, ok := strings.CutPrefix(variable, "RESILVER_DEBIAN_CNF="); ok {
			return path
		}
	}
	return mysql.DebianConfig
}

// printMaintenanceGrants prints the SQL that restores the debian-sys-maint account on the local server, with the
// password in the debian.cnf file at path.
func (a *app) printMaintenanceGrants(path, flavor string) error {
	login, err := mysql.ReadMaintenanceLogin(path, "")
	if err != nil {
		return fmt.Errorf("read the maintenance login: %w", err)
	}
	if login.IsZero() {
		return &usageError{fmt.Errorf("%q does not exist or has no password for %s in its [client] group",
			path, mysql.MaintenanceAccount)}
	}

	statements := login.RepairStatements(flavor)
	if a.wantsJSON() {
		return a.printJSON([]grantsOutput{{Role: "maintenance", Account: mysql.MaintenanceAccount, Statements: statements}})
	}
	text := quote.Comment("Run these on this host's server only, in one session. They do not replicate.")
	for _, statement := range statements {
		text += quote.Statement(statement)
	}
	_, err = io.WriteString(a.Stdout, text)
	return err
}
