package rowlog

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"resilver/watchdog/sys/safefile"
)

// maxFinalEventBytes is more than the event by which a server closes a log can have: it names the
// next file.
const maxFinalEventBytes = 4 << 10

// ClosedCleanly says that a server has closed a log itself: one whose last event is another was open
// when the server crashed, or still is. Of an encrypted one of MySQL's only its server can tell:
// that is ErrEncrypted.
func ClosedCleanly(path string) (bool, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	head := make([]byte, len(Magic))
	if _, err := f.ReadAt(head, 0); err != nil {
		return false, nil //nolint:nilerr // made, and nothing was written yet
	}
	if err := CheckMagic(head); err != nil {
		return false, fmt.Errorf("%s: %w", path, err)
	}
	info, err := f.Stat()
	if err != nil {
		return false, err
	}
	tail := make([]byte, min(info.Size(), maxFinalEventBytes))
	if _, err := f.ReadAt(tail, info.Size()-int64(len(tail))); err != nil {
		return false, err
	}
	if format := encryptedLogFormat(f); format != nil {
		return encryptedLogIsClosed(format, tail, filepath.Base(path)), nil
	}
	for at := range max(0, len(tail)-HeaderSize+1) {
		header := ParseHeader(tail[at:])
		closesLog := header.Type == StopEvent || header.Type == RotateEvent
		endsFile := header.Length == int64(len(tail)-at) && header.EndPos == uint32(info.Size()) // the field has 32 bits
		if closesLog && endsFile {
			return true, nil
		}
	}
	return false, nil
}

// encryptedLogFormat is the first event of an encrypted log of MariaDB's, which is plain, as is
// the next one; nil for any other log.
func encryptedLogFormat(f io.ReaderAt) []byte {
	start := make([]byte, maxFinalEventBytes)
	n, _ := f.ReadAt(start, int64(len(Magic))) // what is not there says nothing
	if n < HeaderSize {
		return nil
	}
	length := int(ParseHeader(start).Length)
	if length < HeaderSize || length+HeaderSize > n || start[length+TypeOffset] != StartEncryptionEvent {
		return nil
	}
	return start[:length]
}

// encryptedLogIsClosed goes by what is plain in such a log: a flag of its first event, and the length
// of every other. The flag alone would not do: a server that cuts a log short after a crash, as
// a replica of semi-sync, clears it too.
func encryptedLogIsClosed(format, tail []byte, name string) bool {
	const inUse = 1
	summed := format[len(format)-checksumSize-1] != 0 // the algorithm
	return format[flagsAt]&inUse == 0 && slices.ContainsFunc(FinalEventLengths(name, summed), func(length int) bool {
		return length <= len(tail) && int(ParseHeader(tail[len(tail)-length:]).Length) == length
	})
}

// FinalEventLengths are the lengths that the event can have by which a server closes the log of a name,
// with a checksum or without: it stops, or names the next log, which may have one more digit.
func FinalEventLengths(name string, summed bool) []int {
	const position = 8
	stop := HeaderSize
	if summed {
		stop += checksumSize
	}
	return []int{stop + position + len(name), stop, stop + position + len(name) + 1}
}
