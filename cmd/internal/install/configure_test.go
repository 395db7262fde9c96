package install

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/watchdog/state"
)

// TestKeysStayInMemory checks that the configuration is validated with the keys that are yet to be installed, without
// writing them to disk.
func TestKeysStayInMemory(t *testing.T) {
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	nodes := []bundle.Node{{Name: "null", Address: "192.0.2.1"}, {Name: "1e3", Address: "192.0.2.2"}, {Name: "db3", Address: "fd00::3"}}
	cluster, err := bundle.Create(t.Context(), filepath.Join(t.TempDir(), "on.ca"), "on", nodes...)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		b, err := cluster.Bundle(t.Context(), n.Name)
		if err != nil {
			t.Fatal(err)
		}
		s := &Server{Process: Process{Socket: "/run/my sql: 1/#.sock", Unit: `mysqld@a\x2db.service`}}
		s.Observation.Flavor = "mariadb"
		p := &planner{Options: Options{Bundle: &b, Server: s}, credentialFiles: b.Files}
		p.configText = b.Files[bundle.ConfigFile] + p.mysqlSection()
		if err := p.loadConfig(); err != nil {
			t.Fatalf("%s: %v\n%s", n.Name, err, p.configText)
		}
		if c := p.Config; c.Node.Name != n.Name || c.MySQL.Socket != s.Socket || c.MySQL.Service.Unit != s.Unit || !strings.HasPrefix(c.MySQL.PasswordFile, "/proc/self/fd/") {
			t.Errorf("read as %+v", c)
		}
		b.Files["gossip.key"] = ""
		if err := p.loadConfig(); err == nil || !strings.Contains(err.Error(), bundle.ConfigDir+"gossip.key") || strings.Contains(err.Error(), "/proc/") {
			t.Errorf("a key that is empty: %v", err)
		}
		for _, f := range p.memoryFiles {
			_ = f.Close()
		}
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("written: %v, %v", left, err)
	}
}

// TestFailoverPromptOnlyAtFirstInstall also checks that there is no prompt if setup has already set the policy.
func TestFailoverPromptOnlyAtFirstInstall(t *testing.T) {
	cluster, err := bundle.Create(t.Context(), filepath.Join(t.TempDir(), "a.ca"), "a", bundle.Node{Name: "db1", Address: "192.0.2.1"},
		bundle.Node{Name: "db2", Address: "192.0.2.2"}, bundle.Node{Name: "db3", Address: "192.0.2.3"})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		setup string
		first bool
		want  string
	}{{"", true, "\n  failover: auto\n"}, {"", false, ""}, {"never", true, "\n  failover: never\n"}} {
		err := cluster.SetFailover(c.setup)
		b, failed := cluster.Bundle(t.Context(), "db2")
		s := &Server{}
		s.Observation.Sources = make([]state.SourceStatus, 1)
		p := &planner{Options: Options{Bundle: &b, Server: s, AskFailover: func() (string, error) { return "auto", nil }}, configText: b.Files[bundle.ConfigFile]}
		if err = errors.Join(err, failed, p.chooseFailover(c.first)); err != nil || !strings.Contains(p.configText, c.want) || c.want == "" && strings.Contains(p.configText, "failover") {
			t.Errorf("%+v: %v\n%s", c, err, p.configText)
		}
	}
}

// TestGeneratedPolicyPrecedence checks what the comment in the generated file promises.
func TestGeneratedPolicyPrecedence(t *testing.T) {
	cluster, err := bundle.Create(t.Context(), filepath.Join(t.TempDir(), "a.ca"), "a", bundle.Node{Name: "db1", Address: "192.0.2.1"})
	if err != nil {
		t.Fatal(err)
	}
	b, err := cluster.Bundle(t.Context(), "db1")
	if err != nil {
		t.Fatal(err)
	}

	generated := b.Files[bundle.ConfigFile]
	if !strings.Contains(generated, `"resilver mode heal" and "resilver config set" override them`) {
		t.Errorf("the file does not explain the precedence:\n%s", generated)
	}

	for comment, want := range map[string]string{
		config.SetupComment: config.ModeHeal,
		"# pinned":          config.ModeObserve,
	} {
		server := &Server{Process: Process{Socket: "/run/mysqld/mysqld.sock", Unit: "mysql.service"}}
		p := &planner{Options: Options{Bundle: &b, Server: server}, credentialFiles: b.Files}
		p.configText = strings.Replace(generated, config.SetupComment, comment, 1) + p.mysqlSection()
		if err := p.loadConfig(); err != nil {
			t.Fatal(err)
		}

		got, refused := p.Config.WithShared(map[string]string{"policy.mode": config.ModeHeal})
		if len(refused) > 0 || got.Policy.Mode != want {
			t.Errorf("%s: mode %s, want %s; refused: %v", comment, got.Policy.Mode, want, refused)
		}

		for _, f := range p.memoryFiles {
			_ = f.Close()
		}
	}
}

func TestCommentFollowsTheMode(t *testing.T) {
	for _, c := range []struct{ before, mode, want string }{
		{"observe " + config.SetupComment, config.ModeHeal, config.SetupComment},
		{"observe " + config.FormerSetupComment, config.ModeHeal, config.SetupComment},
		{"observe # this node alone", config.ModeHeal, config.SetupComment},
		{"heal " + config.SetupComment, config.ModeObserve, "# this node alone"},
		{"heal " + config.FormerSetupComment, config.ModeObserve, "# this node alone"},
		{"observe # ann", config.ModeHeal, "# ann"},
	} {
		p := &planner{configText: "policy:\n  mode: " + c.before + "\n"}
		err := p.setMode(c.mode)
		if want := "policy:\n  mode: " + c.mode + " " + c.want + "\n"; err != nil || p.configText != want {
			t.Errorf("from %q: got %q, %v; want %q", c.before, p.configText, err, want)
		}
	}
}

func TestStrayCharactersInAPasswordAreNoted(t *testing.T) {
	p := newWebhookHost(t, "db1").plannerWith(bundle.Webhook{})
	p.Server.Observation.Flavor = "mariadb"
	p.Bundle.Files[bundle.PasswordFile] = "s3cret\n\n"
	if err := p.configure(t.Context()); err != nil {
		t.Fatal(err)
	}

	notes := strings.Join(p.Notes, "\n")
	if !strings.Contains(notes, bundle.ConfigDir+bundle.PasswordFile+" contains a blank line") || p.credentialFiles[bundle.PasswordFile] != "s3cret\n\n" {
		t.Errorf("the password is %q, and the notes are:\n%s", p.credentialFiles[bundle.PasswordFile], notes)
	}
}
