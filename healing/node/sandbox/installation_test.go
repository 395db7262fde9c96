package sandbox

import (
	"maps"
	"os"
	"path/filepath"
	"testing"
)

func TestInstallDirsAreFoundFromTheBinary(t *testing.T) {
	for name, layout := range map[string]struct{ binary, plugins, share string }{
		"Debian's MariaDB": {"sbin/mariadbd", "lib/mysql/plugin", "share/mariadb"},
		"Oracle's RPM":     {"sbin/mysqld", "lib64/mysql/plugin", "share/mysql-8.4"},
		"Red Hat's RPM":    {"libexec/mariadbd", "lib64/mariadb/plugin", "share/mariadb"},
		"an archive":       {"bin/mysqld", "lib/plugin", "share"},
	} {
		prefix := resolveLinks(t.TempDir())
		for _, file := range []string{layout.binary, layout.plugins + "/a.so", layout.share + "/english/errmsg.sys", layout.share + "/charsets/Index.xml"} {
			check(t, os.MkdirAll(filepath.Dir(filepath.Join(prefix, file)), 0o755))
			check(t, os.WriteFile(filepath.Join(prefix, file), nil, 0o644))
		}
		link := filepath.Join(t.TempDir(), "mysqld")
		check(t, os.Symlink(filepath.Join(prefix, layout.binary), link))

		want := map[string]string{"basedir": prefix, "plugin_dir": filepath.Join(prefix, layout.plugins),
			"lc_messages_dir": filepath.Join(prefix, layout.share), "character_sets_dir": filepath.Join(prefix, layout.share, "charsets")}
		if got := InstallDirs(link); !maps.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}

	for _, binary := range []string{"/usr/sbin/mariadbd", filepath.Join(t.TempDir(), "bin", "wrapper")} {
		if got := InstallDirs(binary); len(got) > 0 {
			t.Errorf("%s must keep its defaults, but gets %v", binary, got)
		}
	}
}
