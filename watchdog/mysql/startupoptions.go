package mysql

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/safefile"
)

// StartupOptions returns the options that a server must share with this one in order to open a copy of its data. It also
// has some of [Server.DataSettings], because release 0.6 reads no others.
func (s *Server) StartupOptions(ctx context.Context) (map[string]string, error) {
	return s.Variables(ctx, "innodb_page_size", "lower_case_table_names", "innodb_data_file_path", "aria_block_size",
		"file_key_management_encryption_algorithm", "file_key_management_digest", "file_key_management_use_pbkdf2",
		"default_storage_engine", "innodb_default_row_format", "innodb_ft_min_token_size", "innodb_ft_max_token_size", "ngram_token_size",
		"old_mode", "partial_revokes")
}

// DataSettings returns the settings with which this server's transactions give the same data on another one.
func (s *Server) DataSettings(ctx context.Context) (*model.DataSettings, error) {
	variables, err := s.Variables(ctx, append(model.DataVariables(), "ft_stopword_file", "datadir")...)
	if err != nil {
		return nil, err
	}

	settings := &model.DataSettings{Variables: map[string]string{}}
	for _, name := range model.DataVariables() {
		switch value, known := variables[name]; {
		case known && model.IsDataVariable(name, value):
			settings.Variables[name] = value
		case value != "": // an empty one is NULL, which is the default
			settings.Unrecorded = append(settings.Unrecorded, name)
		}
	}

	if settings.Stopwords, err = readStopwords(variables["ft_stopword_file"], variables["datadir"]); err != nil {
		settings.Unrecorded = append(settings.Unrecorded, "ft_stopword_file")
	}
	settings.SystemZone, err = inSession(ctx, s, func(ss *session) ([]model.ZoneOffset, error) {
		return findZoneOffsets(func(times []int64) ([]int32, error) { return ss.systemOffsets(ctx, times) })
	})
	if err != nil {
		settings.Unrecorded = append(settings.Unrecorded, "system_time_zone")
	}
	return settings, nil
}

const maxStopwordBytes = 256 << 10

// readStopwords returns the content of ft_stopword_file, or nil for the built-in list. It reads as the datadir's owner,
// so that a backup gets no file that mysqld could not read.
func readStopwords(path, datadir string) (*model.Stopwords, error) {
	switch {
	case path == "(built-in)":
		return nil, nil
	case path == "":
		return &model.Stopwords{}, nil
	case !filepath.IsAbs(path):
		path = filepath.Join(datadir, path)
	}

	info, err := os.Stat(datadir)
	if err != nil {
		return nil, err
	}
	owner := info.Sys().(*syscall.Stat_t)
	var content []byte
	err = asuser.RunAs(owner.Uid, owner.Gid, func() error {
		file, err := safefile.OpenFollowingLinks(path)
		if err == nil {
			content, err = safefile.ReadAll(file, maxStopwordBytes)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return &model.Stopwords{File: content}, nil
}

// findZoneOffsets returns the changes of a time zone in the range of TIMESTAMP. It samples each day, and bisects those
// with a change. offsetsAt returns the offsets at ascending Unix times, up to the first that it cannot convert.
//
// Only mysqld knows its zone for certain. It may have its own TZ or container, or have started before the host's changed.
func findZoneOffsets(offsetsAt func(times []int64) ([]int32, error)) ([]model.ZoneOffset, error) {
	const day = 24 * 60 * 60
	var days []int64
	for t := int64(1); t < math.MaxUint32; t += day { // CONVERT_TZ does not convert 0
		days = append(days, t)
	}
	offsets, err := offsetsAt(days)
	if err != nil || len(offsets) == 0 {
		return nil, errors.Join(err, errors.New("the system time zone is unknown"))
	}

	// Each change is after its entry in unchanged, and not after its From.
	var changes []model.ZoneOffset
	var unchanged []int64
	for i := 1; i < len(offsets); i++ {
		if offsets[i] != offsets[i-1] {
			changes, unchanged = append(changes, model.ZoneOffset{From: days[i], Seconds: offsets[i]}), append(unchanged, days[i-1])
		}
	}
	for width := day; width > 1; width = (width + 1) / 2 {
		middles := make([]int64, len(changes))
		for i, change := range changes {
			middles[i] = (unchanged[i] + change.From) / 2
		}
		found, err := offsetsAt(middles)
		if err != nil {
			return nil, err
		}
		for i, offset := range found {
			if offset == changes[i].Seconds {
				changes[i].From = middles[i]
			} else {
				unchanged[i] = middles[i]
			}
		}
	}
	return slices.Insert(changes, 0, model.ZoneOffset{Seconds: offsets[0]}), nil
}

// systemOffsets returns the offsets of the zone SYSTEM at ascending Unix times. It stops at the first one that is beyond
// the server's range, which ends in 2038 in some release series. The session is in UTC.
func (ss *session) systemOffsets(ctx context.Context, times []int64) (offsets []int32, _ error) {
	for batch := range slices.Chunk(times, 1000) {
		conversions := make([]string, len(batch))
		for i, t := range batch {
			conversions[i] = fmt.Sprintf("CONVERT_TZ(FROM_UNIXTIME(%d), '+00:00', 'SYSTEM')", t)
		}
		r, err := ss.queryRow(ctx, "read the system time zone", "SELECT CONCAT_WS(',', "+strings.Join(conversions, ", ")+") AS times")
		if err != nil {
			return nil, err
		}

		converted := strings.FieldsFunc(r.text("times"), func(r rune) bool { return r == ',' })
		for i, text := range converted[:min(len(converted), len(batch))] {
			local, err := time.Parse(time.DateTime, text)
			if err != nil {
				return nil, err
			}
			offsets = append(offsets, int32(local.Unix()-batch[i]))
		}
		if len(converted) < len(batch) {
			return offsets, r.err()
		}
	}
	return offsets, nil
}
