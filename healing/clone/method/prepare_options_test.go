package method

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"resilver/healing/node/keystore"
	"resilver/watchdog/sys/asuser"
)

func TestRestrictOptions(t *testing.T) {
	const providers = "plugin_dir=\"/donor\"\nplugin_load=other=other;provider_lz4=provider_lz4;provider_lzo=other\n"
	const encrypted = "plugin_load=file_key_management=file_key_management\nfile_key_management_filename=/donor/keys\nfile_key_management_filekey=password\n"
	keys := keystore.Keys{File: "/own/keys", PluginOptions: map[string]string{"file_key_management_filename": "/own/keys"}}
	cases := map[string]struct {
		received, pluginDir string
		want                string // after the section header
		args                []string
		refused             bool
		keys                keystore.Keys
	}{
		"format": {
			received: "# comment\n[mysqld]\ninnodb_page_size=8192\ninnodb_data_file_path=ibdata1:12M;ibdata2:1G:autoextend:max:2G\n",
			want:     "innodb_page_size=8192\ninnodb_data_file_path=ibdata1:12M;ibdata2:1G:autoextend:max:2G\n",
		},
		"paths": {
			received: "!include /donor/my.cnf\ninnodb_undo_directory=/donor\n[xtrabackup]\ntmpdir=/donor\ninnodb_data_file_path=/donor/ibdata1:12M\n",
			want:     "innodb_data_file_path=ibdata1:12M\n",
		},
		"plugins": {received: "plugin_load=other=other\nplugin-load-add=other\nearly_plugin_load=other\n", pluginDir: "/own"},
		"compression": {
			received:  providers,
			pluginDir: "/own",
			want:      "plugin_load=provider_lz4=provider_lz4\n",
			args:      []string{"--plugin-dir=/own"},
		},
		"encryption": {
			received:  encrypted + "innodb_encrypt_tables=ON\n",
			pluginDir: "/own",
			keys:      keys,
			want:      "innodb_encrypt_tables=ON\nfile_key_management_filename=\"/own/keys\"\nplugin_load=file_key_management=file_key_management\n",
			args:      []string{"--plugin-dir=/own"},
		},
		"encryption with an old tool": {received: encrypted, pluginDir: "/own", keys: keys, refused: true},
		"unknown plugin directory":    {received: providers},
		"invalid value":               {received: "innodb_page_size=1 plugin_load=other\n", refused: true},
		"invalid data file":           {received: "innodb_data_file_path=..:12M\n", refused: true},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), backupOptionFile)
			if err := os.WriteFile(path, []byte(c.received), 0o600); err != nil {
				t.Fatal(err)
			}

			var args []string
			err := asuser.With(filepath.Dir(path), func(dir *asuser.Dir) (err error) {
				args, err = restrictOptions(dir, c.pluginDir, c.keys)
				return err
			})
			if (err != nil) != c.refused {
				t.Fatalf("error: %v", err)
			}

			got, _ := os.ReadFile(path)
			if !c.refused && (string(got) != "[mysqld]\n"+c.want || !slices.Equal(args, c.args)) {
				t.Errorf("got %q with %q", got, args)
			}
		})
	}
}
