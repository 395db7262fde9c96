package datadir

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
)

// writeSystemTables writes the header of mysql/db.frm as this version of MariaDB does.
func writeSystemTables(t *testing.T, dir string, version uint32) {
	t.Helper()
	frm := append([]byte{0xfe, 0x01}, make([]byte, 62)...)
	binary.LittleEndian.PutUint32(frm[51:], version)
	must(t, os.MkdirAll(filepath.Join(dir, "mysql"), 0o755))
	writeFile(t, filepath.Join(dir, "mysql", "db.frm"), string(frm))
}

func TestDataSeries(t *testing.T) {
	type files = map[string]string
	for name, c := range map[string]struct {
		tables       uint32
		files        files
		server, want int
	}{
		"upgraded":                  {110809, files{upgradeInfoName: "11.8.9-MariaDB"}, 1108, 1108},
		"skipped":                   {101118, files{oldUpgradeInfoName: "10.11.18-MariaDB"}, 1108, 1011},
		"no file":                   {110809, nil, 1108, 1108},
		"skipped, and no file":      {101118, nil, 1108, 1011},
		"a file from other data":    {101118, files{upgradeInfoName: "11.8.9-MariaDB"}, 1108, 1011},
		"interrupted":               {110809, files{upgradeInfoName: "", oldUpgradeInfoName: "10.11.18-MariaDB"}, 1108, 1011},
		"a leftover old file":       {110809, files{upgradeInfoName: "11.8.9-MariaDB", oldUpgradeInfoName: "10.11.18-MariaDB"}, 1108, 1108},
		"interrupted, and way back": {110809, files{oldUpgradeInfoName: "10.11.18-MariaDB"}, 1011, 1108},
		"a damaged file":            {110809, files{upgradeInfoName: "\x00"}, 1108, 1108},
		"a truncated definition":    {110809, files{"mysql/db.frm": "\xfe\x01"}, 1108, 0},
		"no system tables":          {0, files{oldUpgradeInfoName: "8.0.37"}, 804, 0},
	} {
		dir := t.TempDir()
		if c.tables != 0 {
			writeSystemTables(t, dir, c.tables)
		}
		for file, text := range c.files {
			writeFile(t, filepath.Join(dir, file), text)
		}
		if got, err := DataSeries(dir+"/", c.server); got != c.want || err != nil {
			t.Errorf("%s: got %d, %v; want %d", name, got, err, c.want)
		}
	}
}

func TestUpgradeInfoComesWithTheData(t *testing.T) {
	for tables, want := range map[uint32]map[string]string{
		101118: {oldUpgradeInfoName: "10.11.18-MariaDB"},
		110809: {upgradeInfoName: "11.8.9-MariaDB"},
		0:      {}, // MySQL, or the placeholder of a wipe
	} {
		p, _ := setUp(t)
		staged := p.Path(NameNew)
		newDatadir(t, staged, "new")
		for _, name := range upgradeInfoNames {
			writeFile(t, filepath.Join(p.Live.Path, name), "12.3.1-MariaDB")
			if tables != 0 {
				writeSystemTables(t, staged, tables)
				writeFile(t, filepath.Join(staged, name), "10.6.1-MariaDB")
			}
		}

		preserve := []string{upgradeInfoName, "*_info"}
		must(t, ApplyOwnership(t.Context(), mustRef(t, staged), p.Live, preserve))
		must(t, p.ExcludeFromBackup(mustRef(t, staged), preserve))
		for _, name := range upgradeInfoNames {
			if got, _ := os.ReadFile(filepath.Join(staged, name)); string(got) != want[name] {
				t.Errorf("system tables of %d: %s has %q, want %q", tables, name, got, want[name])
			}
		}
	}
}
