//go:build proof

package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// TestCloneKeepsNoDirectoryOfDroppedSchema adds to a clone what CLONE leaves of a schema that is dropped while it runs.
// The rebuilt replica must be able to create that schema again, and a table in a schema that had none.
func TestCloneKeepsNoDirectoryOfDroppedSchema(t *testing.T) {
	t.Parallel()
	c := upWith(t, lab.Options{DataMB: 1})
	primary, n := c.Node(1), c.Node(3)
	must(t, primary.ExecSQL(t.Context(), "CREATE DATABASE emptied"))
	requireEqualData(t, c)

	rebuildWithPauses(t, c, n, func() {
		for _, schema := range []string{"dropped", "emptied"} {
			dir := filepath.Join(stagingArea(t, n), "new", schema)
			must(t, os.Mkdir(dir, 0o750))
			must(t, c.ChownToServerUser(dir))
		}
	}, "prepare.begin")

	must(t, primary.ExecSQL(t.Context(), "CREATE DATABASE dropped", "CREATE TABLE emptied.t (id INT PRIMARY KEY)"))
	requireEqualData(t, c)
}
