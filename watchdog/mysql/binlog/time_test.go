package binlog

import (
	"encoding/binary"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"resilver/watchdog/mysql/rowlog"
)

func TestTimeAndShutdown(t *testing.T) {
	event := func(seconds uint32, kind byte, length uint32) []byte {
		b := make([]byte, length)
		binary.LittleEndian.PutUint32(b, seconds)
		b[rowlog.TypeOffset] = kind
		binary.LittleEndian.PutUint32(b[rowlog.LengthOffset:], length)
		return b
	}

	for name, c := range map[string]struct {
		end  []byte
		want time.Time
	}{
		"crashed":                {},
		"rotated":                {end: event(200, rowlog.RotateEvent, 44)},
		"stopped":                {end: event(200, rowlog.StopEvent, 23), want: time.Unix(200, 0)},
		"stopped, with no CRC32": {end: event(200, rowlog.StopEvent, 19), want: time.Unix(200, 0)},
	} {
		path := filepath.Join(t.TempDir(), "binlog.000001")
		write(t, path, slices.Concat([]byte(rowlog.Magic), event(100, rowlog.GTIDEvent, 60), c.end))
		transaction := Transaction{Events: []FileRange{{File: path, Offset: 4, Length: 60}}}

		if at, err := TimeOf(transaction); err != nil || at.Unix() != 100 {
			t.Errorf("%s: written at %s, %v", name, at, err)
		}
		if at, err := ShutdownAfter(transaction); err != nil || !at.Equal(c.want) {
			t.Errorf("%s: shut down at %s, %v", name, at, err)
		}
	}
}
