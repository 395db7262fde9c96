package deploy

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// installedBinary stands in for resilver. It answers from the files beside it, and only for the configured socket.
const installedBinary = `#!/bin/sh
cd "$(dirname "$0")"
case "$*" in
"status -o json --socket $PWD/admin.sock") cat status; exit 1 ;;
"node list -o json --socket $PWD/admin.sock") cat list ;;
"node list --help") test -e list && echo "resilver node list" ;;
*) exit 2 ;;
esac
`

func TestPackagesRefuseOutdatedPeers(t *testing.T) {
	type object = map[string]any
	list := func(db2, db3 string, alive bool) object {
		return object{"nodes": []object{
			{"name": "db1", "alive": true, "release": "d50a8769"},
			{"name": "db2", "alive": alive, "release": db2},
			{"name": "db3", "alive": alive, "release": db3},
		}}
	}
	status := object{"node": "db1", "pauses": []object{{"reason": "racks"}}, "nodes": []object{
		{"name": "db1", "reason": nil}, {"name": "db2", "reason": "no-report"}, {"name": "db3", "reason": "row-missing"},
	}}

	for name, c := range map[string]struct {
		argument     string
		status, list object
		refused      string
	}{
		"no sidecar runs":      {},
		"0.5":                  {status: status, list: list("d50a8769", "dev", true), refused: "db2, db3"},
		"one node is behind":   {status: status, list: list("0.6.3+2.gabc12345", "4dc4ce7d-dirty", true), refused: "db3"},
		"0.6 and later":        {status: status, list: list("0.6.0", "0.10.1", true)},
		"the others are down":  {status: status, list: list("d50a8769", "d50a8769", false)},
		"0.2 has no node list": {status: status, refused: "db3"},
		"dpkg rolls back":      {argument: "abort-upgrade", status: status, list: list("d50a8769", "d50a8769", true)},
	} {
		for _, config := range []string{
			"admin:\n  # socket: /old\n  socket: SOCKET  # a comment\nmysql:\n  socket: /mysqld.sock\n",
			"mysql:\n  socket: /mysqld.sock\nadmin.socket: \"SOCKET\"\n",
			"admin: {socket: SOCKET, writers: [root]}\nmysql: {socket: /mysqld.sock}\n",
		} {
			dir := t.TempDir()
			files := map[string]string{"resilver": installedBinary, "resilver.yaml": strings.ReplaceAll(config, "SOCKET", dir+"/admin.sock")}
			for file, content := range map[string]object{"status": c.status, "list": c.list} {
				if text, _ := json.MarshalIndent(content, "", "  "); content != nil {
					files[file] = string(text) + "\n"
				}
			}
			for file, text := range files {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o755); err != nil {
					t.Fatal(err)
				}
			}

			script := exec.CommandContext(t.Context(), "sh", "packages/check-peers.sh", c.argument)
			script.Env = append(os.Environ(), "RESILVER_BINARY="+dir+"/resilver", "RESILVER_CONFIG="+dir+"/resilver.yaml")
			out, err := script.CombinedOutput()
			if (err != nil) != (c.refused != "") || err != nil && !strings.Contains(string(out), "on "+c.refused+" is older than 0.6") {
				t.Errorf("%s, with %q: %v: %s", name, config, err, out)
			}
		}
	}
}
