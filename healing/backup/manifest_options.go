package backup

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// Whoever can write to the store can edit a manifest. So it may only describe the data's format, and may name no path.
var (
	formatOption = regexp.MustCompile(`^(innodb_page_size|innodb_data_file_path|aria_block_size|lower_case_table_names|` +
		`file_key_management_(encryption_algorithm|digest|use_pbkdf2))$`)
	plainValue = regexp.MustCompile(`^[\w:;,.-]*$`)
	// neededPlugin matches the libraries with which MariaDB reads compressed tables, and those that a replayed CREATE USER or
	// CREATE TABLE may name. Option files often load them. They can only come from the installation's plugin_dir.
	neededPlugin = regexp.MustCompile(`(?:^|=)((?:provider|auth|authentication)_\w+|mysql_no_login|ha_archive|ha_blackhole)(?:\.so)?$`)
)

// IsFormatOption reports whether an option of mysqld only describes the format of the data or of its key file.
func IsFormatOption(name string) bool { return formatOption.MatchString(name) }

// MysqldOptions returns the options with which a mysqld without option files opens the backup. It also needs m.Settings.
func (m *Manifest) MysqldOptions() (options []string) {
	for _, name := range slices.Sorted(maps.Keys(m.StartupOptions)) {
		if value := m.StartupOptions[name]; IsFormatOption(name) && plainValue.MatchString(value) || model.IsDataVariable(name, value) {
			options = append(options, "--loose-"+name+"="+value)
		}
	}
	for _, plugin := range m.Plugins {
		if match := neededPlugin.FindStringSubmatch(plugin); match != nil {
			options = append(options, "--plugin-load-add="+match[1]+".so")
		}
	}
	return options
}

// SetSettings records the primary's settings. They replace those in m.StartupOptions, so that the two agree.
func (m *Manifest) SetSettings(settings *model.DataSettings) {
	m.Settings = settings
	for name := range m.StartupOptions {
		if value, known := settings.Variables[name]; known {
			m.StartupOptions[name] = value
		}
	}
}

// SettingsWarning says which settings the backup has not recorded and what that means, or returns "" if it has all.
func (m *Manifest) SettingsWarning() string {
	const effect = "If the restore uses other settings than the primary did, replayed DDL and full-text searches can give other results"
	switch {
	case m.Settings == nil && m.Flavor == "mysql":
		return "backup " + m.ID + " does not record the primary's time zone, stop words and most other settings, " +
			"nor the holes of page-compressed tables, which therefore take their full size. " + effect
	case m.Settings == nil:
		return "backup " + m.ID + " does not record the primary's time zone, stop words and most other settings. " + effect
	case len(m.Settings.Unrecorded) > 0:
		return "backup " + m.ID + " does not record the primary's " + strings.Join(m.Settings.Unrecorded, ", ") + ". " + effect
	}
	return ""
}
