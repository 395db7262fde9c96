package binlog

import (
	"encoding/binary"
	"time"

	"resilver/watchdog/sys/safefile"
)

// TimeOf returns the timestamp of a transaction's first event, in whole seconds. That is when its committing statement
// began on the server that wrote it.
func TimeOf(t Transaction) (time.Time, error) {
	f, err := safefile.Open(t.Events[0].File)
	if err != nil {
		return time.Time{}, err
	}
	defer f.Close()

	var seconds [4]byte
	if _, err := f.ReadAt(seconds[:], t.Events[0].Offset); err != nil {
		return time.Time{}, err
	}
	return time.Unix(int64(binary.LittleEndian.Uint32(seconds[:])), 0), nil
}
