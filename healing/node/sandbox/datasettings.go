package sandbox

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"resilver/watchdog/model"
)

// The files in a work directory that hold a backup's settings.
const (
	zoneFileName      = "localtime"
	stopwordsFileName = "stopwords"
)

// useSettings returns the options that give a server a backup's settings, and makes it start in their time zone. settings
// may be nil. They come from a manifest, so anything but [model.DataVariables] is ignored.
func (w *workDir) useSettings(settings *model.DataSettings) (options []string, _ error) {
	if settings == nil {
		return nil, nil
	}
	for _, name := range slices.Sorted(maps.Keys(settings.Variables)) {
		value := settings.Variables[name]
		if !model.IsDataVariable(name, value) {
			continue
		}
		if name == "time_zone" {
			name = "default_time_zone"
		}
		options = append(options, formatOption("loose_"+name, value))
	}

	if settings.Stopwords != nil {
		if err := w.root.Write(stopwordsFileName, settings.Stopwords.File, 0o600); err != nil {
			return nil, err
		}
		options = append(options, formatOption("ft_stopword_file", w.root.Join(stopwordsFileName)))
	}

	if len(settings.SystemZone) == 0 {
		return options, nil
	}
	zone, err := zoneFile(settings.SystemZone)
	if err != nil {
		return nil, fmt.Errorf("the time zone in the backup's manifest is invalid: %w", err)
	}
	w.timeZone = ":" + w.root.Join(zoneFileName)
	return options, w.root.Write(zoneFileName, zone, 0o600)
}

// zoneFile returns a file of version 2 of RFC 8536 with these offsets. The C library would silently use UTC in place of
// an invalid one.
func zoneFile(zone []model.ZoneOffset) ([]byte, error) {
	const maxOffset = 26 * 60 * 60
	var offsets []int32
	var times, indexes []byte
	for i, change := range zone {
		if !slices.Contains(offsets, change.Seconds) {
			offsets = append(offsets, change.Seconds)
		}
		if change.Seconds < -maxOffset || change.Seconds > maxOffset || len(offsets) > math.MaxUint8 {
			return nil, errors.New("it has impossible offsets")
		}
		if i > 0 && change.From <= zone[i-1].From {
			return nil, errors.New("its changes are out of order")
		}
		times = binary.BigEndian.AppendUint64(times, uint64(change.From))
		indexes = append(indexes, byte(slices.Index(offsets, change.Seconds)))
	}

	const abbreviation = "LMT\x00"
	var file []byte
	appendBlock := func(times, indexes []byte) {
		file = append(append(file, "TZif2"...), make([]byte, 15)...)
		for _, count := range []int{0, 0, 0, len(indexes), len(offsets), len(abbreviation)} {
			file = binary.BigEndian.AppendUint32(file, uint32(count))
		}
		file = slices.Concat(file, times, indexes)
		for _, offset := range offsets {
			file = append(binary.BigEndian.AppendUint32(file, uint32(offset)), 0, 0)
		}
		file = append(file, abbreviation...)
	}
	appendBlock(nil, nil) // for 32-bit times, which current libraries skip
	appendBlock(times, indexes)
	return append(file, "\n\n"...), nil // no rule follows the last change
}
