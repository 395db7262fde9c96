package mysqlsim_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/mysqlsim"
)

var tableT = model.TableName{Schema: "shop", Table: "t"}

// printed formats the result of a method, or its error.
func printed[T any](value T, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	return fmt.Sprint(value)
}

func wantPrinted(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestCatalogHasNoObstacleToARebuild(t *testing.T) {
	forDataEngines(t, func(t *testing.T, engine mysqlsim.Engine) {
		s, ctx := startDataNode(t, engine, 1).product, t.Context()

		wantPrinted(t, printed(s.Contents(ctx)), "{[] [] []}")
		wantPrinted(t, printed(s.ExternalTablespaces(ctx)), "[]")
		wantPrinted(t, printed(s.MemoryTables(ctx)), "[]")
		wantPrinted(t, printed(s.UnclonableTables(ctx)), "[]")
		wantPrinted(t, printed(s.KeylessTables(ctx)), "[]")
		wantPrinted(t, printed(s.TablesWithoutTablespace(ctx, nil)), "[]")
		wantPrinted(t, printed(s.KeyStore(ctx)), "")
		wantPrinted(t, printed(s.DisabledEvents(ctx)), "[]")
		wantPrinted(t, printed(s.CountPreparedXA(ctx)), "0")
		wantPrinted(t, printed(s.WhyCannotReadTables(ctx)), "")
		wantPrinted(t, fmt.Sprint(s.CheckTablesReadable(ctx)), "<nil>")

		copies, err := s.SchemaCopies(ctx)
		wantPrinted(t, printed(copies.Names, err), "[]")
		size, err := s.DataBytes(ctx)
		wantPrinted(t, printed(size>>20, err), "12")
		paths, err := s.PathVariables(ctx)
		wantPrinted(t, printed(paths["datadir"] != "" && paths["log_bin_basename"] != "", err), "true")
		exceptions, err := s.FindUnprotectedWrites(ctx, mysql.BinlogFilters{Do: []string{"mysql"}})
		wantPrinted(t, printed(exceptions.Unlogged+exceptions.Routines, err), "all but mysql; currently shop")

		settings, err := s.DataSettings(ctx)
		if err != nil || len(settings.Unrecorded) > 0 || len(settings.SystemZone) == 0 {
			t.Errorf("data settings: %+v, %v", settings, err)
		}
	})
}

func TestCatalogDescribesTheUserTables(t *testing.T) {
	forDataEngines(t, func(t *testing.T, engine mysqlsim.Engine) {
		s, ctx := startDataNode(t, engine, 1).product, t.Context()

		objects, err := s.UserObjects(ctx, []string{"resilver"})
		wantPrinted(t, printed(objects, err), "[schema shop table shop.ignored (InnoDB) table shop.t (InnoDB)]")
		for _, object := range objects {
			if text := printed(s.ObjectDefinition(ctx, object)); !strings.Contains(text, " `shop`") {
				t.Errorf("%s: %s", object, text)
			}
		}

		snapshot, err := s.SchemaSnapshot(ctx)
		wantPrinted(t, printed(len(snapshot.Hashes), err), "5") // a schema, two tables and two indexes
		tables, _, err := s.ComparableTables(ctx)
		wantPrinted(t, printed(len(tables), err), "2")

		tracked, err := s.TrackTables(ctx, []model.TableName{tableT})
		if err != nil || len(tracked[0].IDs) != 1 {
			t.Fatalf("tracked %+v, %v", tracked, err)
		}
		found, newer, err := s.FindTrackedTables(ctx, tracked)
		wantPrinted(t, printed(slices.Concat(found, newer), err), "[shop.t]")
	})
}

func TestCatalogReportsPrivileges(t *testing.T) {
	forDataEngines(t, func(t *testing.T, engine mysqlsim.Engine) {
		node, ctx := startDataNode(t, engine, 1), t.Context()
		s := node.product
		wantPrinted(t, printed(s.MissingGrants(ctx, true, true)), "[]")
		wantPrinted(t, printed(s.MissingBinlogDumpGrants(ctx)), "[]")
		wantPrinted(t, printed(s.SeesAllTables(ctx, "resilver")), "true")

		node.exec("REVOKE TRIGGER ON *.* FROM resilver@localhost")
		wantPrinted(t, printed(s.MissingGrants(ctx, true, true)), "[GRANT TRIGGER ON *.* TO 'resilver'@'localhost']")

		node.exec("CREATE USER repl@'%' IDENTIFIED BY 'secret'", "GRANT REPLICATION SLAVE ON *.* TO repl@'%'")
		wantPrinted(t, printed(s.ReplicationHosts(ctx, "repl")), "[%]")
		wantPrinted(t, printed(s.AccountDefinitions(ctx, []string{"repl"})), "[repl@%]")
		expiries, err := s.PasswordExpiries(ctx, "repl")
		wantPrinted(t, printed(len(expiries) == 1 && expiries[0].At.IsZero(), err), "true")

		account, err := s.ReplicationAccount(ctx, "repl")
		wantPrinted(t, printed(account.Exists && account.Replicates, err), "true")
		wantPrinted(t, printed(s.HasPassword(ctx, account, secret.New("secret"))), "true")
		wantPrinted(t, printed(s.HasPassword(ctx, account, secret.New("other"))), "false")

		script := printed(s.ObjectDefinition(ctx, mysql.Object{Kind: "account", Schema: "repl", Name: "%"}))
		if !strings.Contains(script, "CREATE USER `repl`@`%`") || !strings.Contains(script, "GRANT REPLICATION SLAVE ON *.* TO `repl`@`%`") {
			t.Errorf("definition of the account: %s", script)
		}
	})
}

func TestCatalogShowsWhatADonorLacks(t *testing.T) {
	forDataEngines(t, func(t *testing.T, engine mysqlsim.Engine) {
		node, ctx := startDataNode(t, engine, 1), t.Context()
		if missing := printed(node.product.MissingForDonor(ctx, "donor")); !strings.Contains(missing, "does not exist") {
			t.Errorf("without the account: %s", missing)
		}

		options := mysql.GrantsOptions{Account: mysql.AccountBackup, Name: "donor", OSUser: "donor"}
		loaded := "[]"
		if engine == mysqlsim.MySQL {
			options.Account = mysql.AccountClone
			node.exec("INSTALL PLUGIN clone SONAME 'mysql_clone.so'", "INSTALL PLUGIN auth_socket SONAME 'auth_socket.so'")
			loaded = "[--plugin-load-add=auth_socket=auth_socket.so --plugin-load-add=clone=mysql_clone.so]"
		}
		node.grant(options)

		wantPrinted(t, printed(node.product.MissingForDonor(ctx, "donor")), "[]")
		extensions, err := node.product.Extensions(ctx)
		wantPrinted(t, printed(extensions.PluginLoadOptions(), err), loaded)
	})
}
