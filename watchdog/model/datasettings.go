package model

import (
	"maps"
	"regexp"
	"slices"
)

// DataSettings are the settings of a server that decide what data a transaction gives, or how that data is read. A
// replay gives the primary's data only with the primary's.
type DataSettings struct {
	// Variables has those of [DataVariables] that the server knows.
	Variables map[string]string `json:"variables,omitempty"`
	// SystemZone is what time_zone=SYSTEM means, in ascending order. The binary log has only that word. The offsets are
	// recorded instead of a name, because another host may lack the zone or have other rules for it.
	SystemZone []ZoneOffset `json:"system_zone,omitempty"`
	// Stopwords replaces MyISAM's built-in list, unless it is nil.
	Stopwords *Stopwords `json:"stopwords,omitempty"`
	// Unrecorded names the settings that could not be recorded.
	Unrecorded []string `json:"unrecorded,omitempty"`
}

// ZoneOffset is a time zone's distance from UTC in seconds, from a Unix time until the next change.
type ZoneOffset struct {
	From    int64 `json:"from"`
	Seconds int32 `json:"seconds"`
}

// Stopwords is the content of ft_stopword_file.
type Stopwords struct {
	File []byte `json:"file"`
}

// The values that a variable may have. None matches an absolute path, or one that leaves a directory.
var (
	wordValue      = regexp.MustCompile(`^[\w-]+$`)
	listValue      = regexp.MustCompile(`^[\w,=]*$`)
	zoneValue      = regexp.MustCompile(`^[\w+:-]+(/[\w+-]+)*$`)
	tableValue     = regexp.MustCompile(`^[\pL\w@$#-]+/[\pL\w@$#-]+$`)
	operatorsValue = regexp.MustCompile(`^[[:punct:] ]{14}$`)
)

// dataVariables comes from the lists of MySQL 9.7, MariaDB 10.11 and 11.8. Whoever can write to the store can edit a
// manifest, so no variable may name a file or a library.
//
// It omits what every logged statement carries, such as sql_mode and auto_increment_increment, unless some release
// series does not log it or a reader notices it. It also omits most settings that can only refuse a statement, because
// the primary has accepted them all.
var dataVariables = map[string]*regexp.Regexp{
	// Times and character sets.
	"time_zone": zoneValue, "lc_time_names": wordValue, "default_week_format": wordValue,
	"explicit_defaults_for_timestamp": wordValue, "mysql56_temporal_format": wordValue,
	"character_set_server": wordValue, "collation_server": wordValue, "character_set_collations": listValue, "old_mode": listValue,

	// Full-text and vector indexes.
	"ft_min_word_len": wordValue, "ft_max_word_len": wordValue, "ft_boolean_syntax": operatorsValue, "ft_query_expansion_limit": wordValue,
	"innodb_ft_min_token_size": wordValue, "innodb_ft_max_token_size": wordValue, "innodb_ft_enable_stopword": wordValue,
	"innodb_ft_server_stopword_table": tableValue, "innodb_ft_user_stopword_table": tableValue, "ngram_token_size": wordValue,
	"mhnsw_default_m": wordValue, "mhnsw_default_distance": wordValue,

	// The definition and storage of new tables.
	"default_storage_engine": wordValue, "default_tmp_storage_engine": wordValue, "enforce_storage_engine": wordValue,
	"innodb_default_row_format": wordValue, "innodb_file_per_table": wordValue, "innodb_default_encryption_key_id": wordValue,
	"innodb_compression_algorithm": wordValue, "innodb_compression_default": wordValue, "innodb_compression_level": wordValue,
	"column_compression_threshold": wordValue, "column_compression_zlib_level": wordValue,
	"column_compression_zlib_strategy": wordValue, "column_compression_zlib_wrap": wordValue,
	"myisam_block_size": wordValue, "myisam_data_pointer_size": wordValue, "aria_page_checksum": wordValue,
	"sql_require_primary_key": wordValue, "sql_generate_invisible_primary_key": wordValue,
	"system_versioning_alter_history": wordValue, "system_versioning_insert_history": wordValue,

	// What a change does to other rows, and the values of expressions in generated columns and logged statements.
	"innodb_native_foreign_keys": wordValue, "enable_cascade_triggers": wordValue, "innodb_autoinc_lock_mode": wordValue,
	"div_precision_increment": wordValue, "group_concat_max_len": wordValue, "max_sort_length": wordValue,
	"block_encryption_mode": wordValue, "windowing_use_high_precision": wordValue, "default_regex_flags": listValue,
	"regexp_time_limit": wordValue, "regexp_stack_limit": wordValue, "max_points_in_geometry": wordValue,
	"max_sp_recursion_depth": wordValue, "cte_max_recursion_depth": wordValue, "max_recursive_iterations": wordValue,
	"standard_compliant_cte": wordValue,

	// Accounts.
	"automatic_sp_privileges": wordValue, "partial_revokes": wordValue, "old_passwords": wordValue,

	// A replay overrides these with the laxest value, because a session may have had another one.
	"innodb_strict_mode": wordValue, "max_allowed_packet": wordValue,
}

// DataVariables returns the names that [DataSettings.Variables] may have.
func DataVariables() []string { return slices.Sorted(maps.Keys(dataVariables)) }

// IsDataVariable reports whether a temporary mysqld may get this variable and value from a manifest.
func IsDataVariable(name, value string) bool {
	pattern := dataVariables[name]
	return pattern != nil && pattern.MatchString(value)
}

// Differences names the settings of s that other does not share.
func (s *DataSettings) Differences(other *DataSettings) (names []string) {
	for _, name := range DataVariables() {
		if value, known := s.Variables[name]; known && value != other.Variables[name] {
			names = append(names, name)
		}
	}
	if len(s.SystemZone) > 0 && len(other.SystemZone) > 0 && !slices.Equal(s.SystemZone, other.SystemZone) {
		names = append(names, "system_time_zone")
	}
	if (s.Stopwords == nil) != (other.Stopwords == nil) || s.Stopwords != nil && !slices.Equal(s.Stopwords.File, other.Stopwords.File) {
		names = append(names, "ft_stopword_file")
	}
	return names
}
