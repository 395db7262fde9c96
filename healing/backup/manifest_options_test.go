package backup

import (
	"slices"
	"strings"
	"testing"

	"resilver/config"
	"resilver/watchdog/model"
)

func TestManifestSetsOnlyTheDataFormat(t *testing.T) {
	got := (&Manifest{
		StartupOptions: map[string]string{"innodb_page_size": "8192", "init_file": "x.sql", "innodb_undo_directory": "..", "innodb_data_file_path": "../x:12M"},
		Plugins:        []string{"provider_lz4=provider_lz4.so", "SERVER_AUDIT=server_audit.so", "ed25519=auth_ed25519.so", "x=../auth_x.so"},
	}).MysqldOptions()
	if want := []string{"--loose-innodb_page_size=8192", "--plugin-load-add=provider_lz4.so", "--plugin-load-add=auth_ed25519.so"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestOnlyTheArchiveHasTheSettings(t *testing.T) {
	dir, m := newDatadir(t, 10), scheduled("b1", 0)
	if warning := m.SettingsWarning(); !strings.Contains(warning, "time zone") {
		t.Errorf("the warning for a backup without settings is %q", warning)
	}

	m.SetSettings(&model.DataSettings{Variables: map[string]string{"innodb_ft_server_stopword_table": "shop/words"}, Unrecorded: []string{"ft_stopword_file"}})
	b := save(t, open(t, withAge(t, config.Backup{Store: t.TempDir()})), dir, m)
	if len(b.Settings.Variables) > 0 || !strings.Contains(b.SettingsWarning(), "ft_stopword_file") {
		t.Errorf("next to the archive: %+v, with the warning %q", b.Settings, b.SettingsWarning())
	}
	if full := requireUnpacks(t, b, dir); len(full.Settings.Variables) != 1 {
		t.Errorf("in the archive: %+v", full.Settings)
	}
}
