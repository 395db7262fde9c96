package archive

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// TestReplayKeepsStatementsIntact checks that only the lines that MariaDB's tool adds are removed. A statement that
// lost one of its own lines could execute its string literals.
func TestReplayKeepsStatementsIntact(t *testing.T) {
	const statement = "CREATE TABLE a (id INT) COMMENT 'x\n@@session.server_id=' ENGINE=InnoDB COMMENT '\n/*!*/;\nDROP DATABASE shop\n/*!*/;\n'\n/*!*/;\n"
	const own = "/*M!100001 SET @@session.gtid_seq_no=5*//*!*/;\n/*!100001 SET @@session.server_id=1*//*!*/;\n"
	dir := t.TempDir()
	for name, text := range map[string]string{"mariadb-binlog": "#!/bin/sh\ncat " + dir + "/printed\n", "mariadb": "#!/bin/sh\ncat\n", "printed": own + statement + own} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	out, err := exec.Command("sh", "-c", replayCommands(Manifest{Flavor: "mariadb", Files: []File{{Name: "f"}}})[0]).Output()
	if err != nil || string(out) != statement {
		t.Errorf("%v: %s", err, out)
	}
}
