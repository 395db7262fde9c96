package mysql

import (
	"errors"
	"slices"
	"testing"
)

func TestPluginList(t *testing.T) {
	waitHealthy(t)
	n := startScratchServer(t, "plugins")
	t.Run("periodic checks stay off the disk", func(t *testing.T) { testChecksStayOffTheDisk(t, n) })
	t.Run("changes are noticed", func(t *testing.T) { testPluginChangesAreNoticed(t, n) })
}

func testChecksStayOffTheDisk(t *testing.T, n *node) {
	tablesAfterChecks := func() string {
		n.server.Observe(t.Context())
		_, donorErr := n.server.MissingForDonor(t.Context(), "root")
		_, keyStoreErr := n.server.KeyStore(t.Context())
		_, contentsErr := n.server.Contents(t.Context())
		_, sizeErr := n.server.DataBytes(t.Context())
		_, blockersErr := n.server.Blockers(t.Context())
		if err := errors.Join(donorErr, keyStoreErr, contentsErr, sizeErr, blockersErr); err != nil {
			t.Fatal(err)
		}
		return n.queryValue(t, "SELECT VARIABLE_VALUE FROM performance_schema.global_status WHERE VARIABLE_NAME = 'Created_tmp_disk_tables'")
	}
	first := tablesAfterChecks()
	if second := tablesAfterChecks(); second != first {
		t.Errorf("Created_tmp_disk_tables rose from %s to %s", first, second)
	}

	waitFor(t, "all temporary tablespaces to be released", func() bool {
		return n.queryValue(t, `SELECT COUNT(*) FROM information_schema.INNODB_SESSION_TEMP_TABLESPACES
			WHERE STATE = 'ACTIVE' AND ID <> CONNECTION_ID()`) == "0"
	})
}

func testPluginChangesAreNoticed(t *testing.T, n *node) {
	requireLoaded := func(want bool) {
		t.Helper()
		loaded, err := n.server.LoadedPlugins(t.Context())
		if err != nil || slices.Contains(loaded, "mysql_no_login=mysql_no_login.so") != want {
			t.Fatalf("got %v, %v; want mysql_no_login loaded: %t", loaded, err, want)
		}
	}
	requireLoaded(false)

	n.stop()
	if err := n.start("--plugin-load-add=mysql_no_login.so"); err != nil {
		t.Fatal(err)
	}
	requireLoaded(true)
	n.mustExec(t, "UNINSTALL PLUGIN mysql_no_login")
	requireLoaded(false)
	n.mustExec(t, "INSTALL PLUGIN mysql_no_login SONAME 'mysql_no_login.so'")
	requireLoaded(true)
}
