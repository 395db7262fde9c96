package sandbox

import (
	"fmt"
	"os/exec"
	"path/filepath"
)

// installDirPatterns match, below the prefix of an installation such as /usr, a file that identifies one of its
// directories. They cover the layouts of Debian, of RPMs and of the vendors' archives.
var installDirPatterns = map[string][]string{
	"plugin_dir":         {"lib*/mysql/plugin/*.so", "lib*/mariadb/plugin/*.so", "lib/plugin/*.so"},
	"lc_messages_dir":    {"share/english", "share/mariadb/english", "share/mysql*/english"},
	"character_sets_dir": {"share/charsets/Index.xml", "share/mariadb/charsets/Index.xml", "share/mysql*/charsets/Index.xml"},
}

// InstallDirs returns the directories of the installation to which a mysqld binary belongs, by the names of their
// variables. Packages that were only unpacked need these: their defaults lead to the installed server's plugins.
func InstallDirs(binary string) map[string]string {
	prefix := filepath.Dir(filepath.Dir(resolveLinks(binary)))
	if prefix == "/usr" { // the defaults are right, and it may also hold files of the other engine
		return nil
	}

	dirs := map[string]string{}
	for variable, patterns := range installDirPatterns {
		for _, pattern := range patterns {
			if matches, _ := filepath.Glob(filepath.Join(prefix, pattern)); len(matches) > 0 && dirs[variable] == "" {
				dirs[variable], dirs["basedir"] = filepath.Dir(matches[0]), prefix
			}
		}
	}
	return dirs
}

// FindUpgradeTool returns the mariadb-upgrade that belongs to a MariaDB binary.
func FindUpgradeTool(commandLine CommandLine) (string, error) {
	binary := resolveLinks(commandLine.binary())
	binDir := filepath.Join(filepath.Dir(binary), "..", "bin")
	tool, err := exec.LookPath(filepath.Join(binDir, "mariadb-upgrade"))
	if err != nil {
		return "", fmt.Errorf("%s needs mariadb-upgrade to upgrade data, but %s has none: install the server's and the client's packages there", binary, binDir)
	}
	return tool, nil
}
