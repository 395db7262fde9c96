package method

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"

	"resilver/healing/node/keystore"
	"resilver/watchdog/sys/asuser"
)

// backupOptionFile arrives with the donor's stream. The backup tools read it for --prepare even with --no-defaults,
// and load the plugins that it names.
const backupOptionFile = "backup-my.cnf"

// formatOptions describe the format of the copied files, which --prepare must know.
var formatOptions = []string{
	"innodb_checksum_algorithm",
	"innodb_compression_level",
	"innodb_encrypt_log",
	encryptTablesOption,
	"innodb_log_checksums",
	"innodb_log_file_size",
	"innodb_page_size",
	"innodb_undo_tablespaces",
	"server_id",
	"server_uuid",
}

// encryptTablesOption makes --prepare encrypt the pages that it recovers. Older releases of mariadb-backup neither record
// nor obey it; see [tool.Finder.CheckKeepsEncryption].
const encryptTablesOption = "innodb_encrypt_tables"

// compressionProviders are the MariaDB plugins that --prepare needs to read compressed pages.
var compressionProviders = []string{"provider_bzip2", "provider_lz4", "provider_lzma", "provider_lzo", "provider_snappy"}

var (
	plainValue = regexp.MustCompile(`^[\w-]+$`)
	// optionValueEscaper escapes a value that stands between double quotes in an option file.
	optionValueEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
	// dataFile matches one entry of innodb_data_file_path, and captures it without its directory.
	dataFile = regexp.MustCompile(`^(?:.*/)?(\w[\w.-]*:\d+[KMGkmg]?(?::autoextend|:autoshrink|:max:\d+[KMGkmg]?)*)$`)
)

// restrictOptions rewrites the option file that came with the backup, so that the donor cannot make the backup tool's
// --prepare step open paths or load libraries. It removes all paths, and all libraries except known compression
// plugins. If keys is set, it adds the key management plugin with this node's options. It returns the extra arguments
// that make the tool load those plugins from pluginDir. pluginDir is this node's plugin directory, or "" if that is
// unknown.
func restrictOptions(dir *asuser.Dir, pluginDir string, keys keystore.Keys) (args []string, err error) {
	received, err := dir.Read(backupOptionFile, maxInfoFileSize)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	filteredFile, plugins, err := allowedOptions(string(received))
	if err != nil {
		return nil, fmt.Errorf("read the donor's %s: %w", backupOptionFile, err)
	}
	if keys.File != "" {
		if strings.Contains(string(received), keystore.FileKeyManagement) && !strings.Contains(filteredFile, encryptTablesOption+"=") {
			return nil, errors.New("the donor's mariadb-backup is too old to keep the clone encrypted: upgrade it")
		}
		plugins = append(plugins, keystore.FileKeyManagement+"="+keystore.FileKeyManagement)
		for _, name := range slices.Sorted(maps.Keys(keys.PluginOptions)) {
			filteredFile += name + `="` + optionValueEscaper.Replace(keys.PluginOptions[name]) + "\"\n"
		}
	}
	if len(plugins) > 0 && pluginDir != "" {
		filteredFile += "plugin_load=" + strings.Join(plugins, ";") + "\n"
		args = []string{"--plugin-dir=" + pluginDir}
	}
	return args, dir.Write(backupOptionFile, []byte(filteredFile), 0o640)
}

// allowedOptions filters text, the content of the donor's option file. filteredFile is an option file with only the
// options that describe the format of the data files. The second result, providers, lists the known compression plugins
// that the donor's file loads, as entries for plugin_load.
func allowedOptions(text string) (filteredFile string, providers []string, err error) {
	values := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		values[name] = value
	}

	lines := []string{"[mysqld]"}
	for _, name := range formatOptions {
		value, isSet := values[name]
		if !isSet {
			continue
		}
		if !plainValue.MatchString(value) {
			return "", nil, fmt.Errorf("invalid %s %q", name, shorten(value))
		}
		lines = append(lines, name+"="+value)
	}

	if value, isSet := values["innodb_data_file_path"]; isSet {
		files, err := stripDataFileDirs(value)
		if err != nil {
			return "", nil, err
		}
		lines = append(lines, "innodb_data_file_path="+files)
	}

	loaded := strings.Split(values["plugin_load"], ";")
	for _, name := range compressionProviders {
		if entry := name + "=" + name; slices.Contains(loaded, entry) {
			providers = append(providers, entry)
		}
	}
	return strings.Join(lines, "\n") + "\n", providers, nil
}

// stripDataFileDirs returns a value of innodb_data_file_path without the directory part of each file name. A backup has
// these files at its top level.
func stripDataFileDirs(value string) (string, error) {
	var files []string
	for entry := range strings.SplitSeq(strings.TrimSuffix(value, ";"), ";") {
		match := dataFile.FindStringSubmatch(entry)
		if match == nil {
			return "", fmt.Errorf("invalid innodb_data_file_path %q", shorten(value))
		}
		files = append(files, match[1])
	}
	return strings.Join(files, ";"), nil
}
