package install

import (
	"context"
	"os"
	"strings"
	"testing"

	"resilver/config"
)

const (
	mysqlProfile = appArmorDir + "usr.sbin.mysqld"
	mysqlLocal   = appArmorLocal + "usr.sbin.mysqld"
)

// confinedHost returns a planner for a host with these files, and the programs that it has run.
func confinedHost(t *testing.T, files map[string]string) (*planner, *[]string) {
	t.Helper()
	var ran []string
	run := func(_ context.Context, argv ...string) (string, error) {
		ran = append(ran, strings.Join(argv, " "))
		return "", nil
	}

	s := &Server{}
	s.Program.Prefix, s.Observation.Datadir = []string{"/usr/sbin/mysqld"}, t.TempDir()
	if err := os.Mkdir(s.Observation.Datadir+"/mysql", 0o700); err != nil {
		t.Fatal(err)
	}
	p := &planner{Options: Options{Machine: Machine{Root: t.TempDir(), Run: run}, Server: s, Process: &s.Process}}
	p.Config = config.Default()
	for path, text := range files {
		if err := p.write(file{path, 0o644, text}); err != nil {
			t.Fatal(err)
		}
	}
	return p, &ran
}

func TestAppArmorRulesAreAddedAndRemoved(t *testing.T) {
	const own = "/srv/import/** r,\n"
	for loaded, reload := range map[string]string{
		"":                            "",
		"/usr/sbin/mysqld (enforce)":  "apparmor_parser --replace --skip-read-cache " + mysqlProfile,
		"/usr/sbin/mysqld (complain)": "apparmor_parser --replace --skip-read-cache --Complain " + mysqlProfile,
	} {
		p, ran := confinedHost(t, map[string]string{
			mysqlProfile: "/usr/sbin/mysqld {\n  #include <local/usr.sbin.mysqld>\n}\n", mysqlLocal: own, loadedProfiles: loaded,
		})
		apply := func(plan step) string {
			t.Helper()
			p.Changes, *ran = nil, nil
			if err := plan(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := p.Apply(t.Context(), func(string) {}); err != nil {
				t.Fatal(err)
			}
			text, _ := os.ReadFile(p.Root + mysqlLocal)
			return string(text)
		}

		want := own + p.Server.Observation.Datadir + ".resilver/{,**} rwk," + appArmorMark + "\n"
		if got := apply(p.planAppArmor); got != want || strings.Join(*ran, "; ") != reload {
			t.Errorf("%q: ran %q, and wrote\n%s", loaded, *ran, got)
		}
		if apply(p.planAppArmor); len(p.Changes) > 0 {
			t.Errorf("%q: a second installation changes %v", loaded, p.Changes)
		}
		if got := apply(func(context.Context) error { p.planAppArmorRemoval(); return nil }); got != own || strings.Join(*ran, "; ") != reload {
			t.Errorf("%q: uninstall ran %q, and left\n%s", loaded, *ran, got)
		}
	}
}

func TestAppArmorProfileWithoutLocalInclude(t *testing.T) {
	for loaded, refused := range map[string]bool{"": false, "/usr/sbin/mysqld (complain)": false, "/usr/sbin/mysqld (enforce)": true} {
		p, _ := confinedHost(t, map[string]string{mysqlProfile: "/usr/sbin/mysqld {\n}\n", loadedProfiles: loaded})
		p.Provision, p.Server.isNewReplica = true, true

		if err := p.checkAppArmor(t.Context()); (err != nil) != refused {
			t.Errorf("%q: %v", loaded, err)
		}
	}
}
