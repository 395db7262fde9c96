package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os/user"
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
	var file, passwordFile, of, debianConfig string
	var who install.Accounts
	var roles []string
	c := &cobra.Command{
		Use: "grants", GroupID: "setup", Args: cobra.NoArgs,
		Short: "Print the SQL that creates resilver's accounts with minimal privileges",
		RunE: func(c *cobra.Command, _ []string) error {
			if who.Flavor != "mysql" && who.Flavor != "mariadb" {
				return &usageError{fmt.Errorf("unknown flavor %q: use mysql or mariadb", who.Flavor)}
			}
			if c.Flags().Changed("maintenance-login") {
				return a.printMaintenanceGrants(debianConfig, who.Flavor)
			}
			cfg := config.Default()
			if file != "" {
				var err error
				if cfg, err = config.LoadFile(file); err != nil {
					return &usageError{hintIfNotExist(err, "specify an existing file with --config FILE, or omit the flag to use the defaults")}
				}
			}
			if passwordFile != "" {
				var err error
				if who.Password, err = readPasswordFile(a.Stderr, passwordFile); err != nil {
					return &usageError{hintIfNotExist(err, "create the file first, with mode 0600 and the password in it")}
				}
			}
			if who.Sidecar == "" {
				me, err := user.Current()
				if err != nil {
					return fmt.Errorf("look up the current user: %w; specify the sidecar's user with --os-user", err)
				}
				who.Sidecar = me.Username
			}
			if of != "" {
				number, err := series.Parse(of)
				who.Version = number*100 + 99 // its last release
				if err != nil || !series.Supported(who.Flavor, who.Version) {
					return &usageError{fmt.Errorf("--series %s is not a supported %s release series; use the first two numbers of the server version, such as 8.0", of, series.Engine(who.Flavor))}
				}
			}
			return a.printGrants(cfg, who, roles)
		},
	}
	c.Flags().StringVar(&file, "config", "", "read account and user names from this configuration file instead of using the defaults")
	c.Flags().StringVar(&passwordFile, "password-file", "", "file with the password for the sidecar's account; the output contains the password, or its hash on MariaDB")
	c.Flags().StringVar(&who.Sidecar, "os-user", "", "system user that runs the sidecar (default: the current user)")
	c.Flags().StringVar(&who.Flavor, "flavor", "mysql", "mysql | mariadb")
	c.Flags().StringVar(&of, "series", "", "release series of the servers, such as 8.0 (default: the newest)")
	c.Flags().StringVar(&who.Mysqld, "mysqld-user", "mysql", "MariaDB: system user that mysqld runs as; the donor account is named after it")
	c.Flags().StringSliceVar(&roles, "role", []string{"sidecar", "donor"}, "accounts to print: sidecar (for the sidecar itself) | donor (for cloning from this server)")
	c.Flags().StringVar(&debianConfig, "maintenance-login", "", "instead, print SQL that restores the debian-sys-maint login in this debian.cnf on one server, without a GTID; the output contains the password's hash")
	return c
}

func (a *app) printGrants(cfg *config.Config, who install.Accounts, roles []string) error {
	out := []grantsOutput{}
	for _, role := range roles {
		var o mysql.GrantsOptions
		switch role {
		case "sidecar":
			o = who.SidecarGrants(cfg)
		case "donor":
			o = who.DonorGrants(cfg)
		default:
			return &usageError{fmt.Errorf("unknown role %q: use sidecar or donor", role)}
		}
		statements, err := mysql.Grants(o)
		if errors.Is(err, mysql.ErrNoPassword) {
			return &usageError{fmt.Errorf("%s@localhost needs a password: specify --password-file FILE, such as %s", o.Name, cmp.Or(cfg.MySQL.PasswordFile, bundle.ConfigDir+bundle.PasswordFile))}
		}
		if err != nil {
			return err
		}
		out = append(out, grantsOutput{Role: role, Account: o.Name + "@localhost", Statements: mysql.AllowPasswordHashes(statements)})
	}
	if len(out) == 0 {
		return &usageError{errors.New("no role specified: use sidecar or donor")}
	}
	if a.wantsJSON() {
		return a.printJSON(out)
	}
	a.printf("-- Run these on the primary; they replicate.")
	if who.Flavor == "mysql" {
		a.printf(" Every server needs the plugins auth_socket and\n-- mysql_clone, loaded by its option file: plugin_load_add=auth_socket.so and plugin_load_add=mysql_clone.so")
	}
	a.printf("\n")
	for _, g := range out {
		text := quote.Comment(g.Role + ": " + g.Account)
		for _, statement := range g.Statements {
			if strings.Contains(statement, `\`) {
				text += "SET sql_mode = '';\n" // in others it is no escape
			}
			text += quote.Statement(statement)
		}
		_, _ = io.WriteString(a.Stdout, "\n"+text)
	}
	return nil
}
