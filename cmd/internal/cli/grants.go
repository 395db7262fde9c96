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
	"resilver/config/secret"
	"resilver/watchdog/replica"
	"resilver/watchdog/series"
)

// grantsOf is one account in the JSON of grants.
type grantsOf struct {
	Role       string   `json:"role"`
	Account    string   `json:"account"`
	Statements []string `json:"statements"`
}

func (a *app) grantsCommand() *cobra.Command {
	var file, passwordFile, of string
	var who install.Accounts
	var roles []string
	c := &cobra.Command{
		Use: "grants", GroupID: "setup", Args: cobra.NoArgs,
		Short: "print the statements that make resilver's accounts, with the fewest rights",
		RunE: func(c *cobra.Command, _ []string) error {
			cfg := config.Default()
			if file != "" {
				var err error
				if cfg, err = config.LoadFile(file); err != nil {
					return &usageError{absent(err, "name an existing one by --config FILE, or none for the defaults")}
				}
			}
			if passwordFile != "" {
				var err error
				if who.Password, err = secret.FromFile(passwordFile); err != nil {
					return &usageError{absent(err, "make it first, with mode 0600 and a password in it")}
				}
			}
			if who.Sidecar == "" {
				me, err := user.Current()
				if err != nil {
					return fmt.Errorf("find this process's user: %w; name the sidecar's with --os-user", err)
				}
				who.Sidecar = me.Username
			}
			if of != "" {
				number, err := series.Parse(of)
				who.Version = number*100 + 99 // its last release
				if err != nil || !series.Supported(who.Flavor, who.Version) {
					return &usageError{fmt.Errorf("--series %s is none of %s's that is supported; it is the first two numbers of the server's version, as 8.0", of, series.Engine(who.Flavor))}
				}
			}
			return a.grants(cfg, who, roles)
		},
	}
	c.Flags().StringVar(&file, "config", "", "take the names of accounts and users from this configuration; without it the defaults")
	c.Flags().StringVar(&passwordFile, "password-file", "", "give the sidecar's account the password in this file, which the statements then show")
	c.Flags().StringVar(&who.Sidecar, "os-user", "", "system user that runs the sidecar; without it this one")
	c.Flags().StringVar(&who.Flavor, "flavor", "mysql", "mysql | mariadb")
	c.Flags().StringVar(&of, "series", "", "of the servers, as 8.0; without it the newest")
	c.Flags().StringVar(&who.Mysqld, "mysqld-user", "mysql", "MariaDB: system user that mysqld runs as; the donor's account has its name")
	c.Flags().StringSliceVar(&roles, "role", []string{"sidecar", "donor"}, "sidecar: what it needs itself | donor: what copying from this server needs")
	return c
}

func (a *app) grants(cfg *config.Config, who install.Accounts, roles []string) error {
	if who.Flavor != "mysql" && who.Flavor != "mariadb" {
		return &usageError{fmt.Errorf("there is no flavour %q: it is mysql or mariadb", who.Flavor)}
	}
	out := []grantsOf{}
	for _, role := range roles {
		var o replica.GrantsOptions
		switch role {
		case "sidecar":
			o = who.OfSidecar(cfg)
		case "donor":
			o = who.OfDonor(cfg)
		default:
			return &usageError{fmt.Errorf("there is no role %q: it is sidecar or donor", role)}
		}
		statements, err := replica.Grants(o)
		if errors.Is(err, replica.ErrNoPassword) {
			return &usageError{fmt.Errorf("%s@localhost needs a password: name its file by --password-file FILE, such as %s", o.Name, cmp.Or(cfg.MySQL.PasswordFile, bundle.Etc+bundle.PasswordFile))}
		}
		if err != nil {
			return err
		}
		out = append(out, grantsOf{Role: role, Account: o.Name + "@localhost", Statements: statements})
	}
	if len(out) == 0 {
		return &usageError{errors.New("no role is named: it is sidecar or donor")}
	}
	if a.json() {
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
