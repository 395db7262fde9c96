// Package sparse writes files with holes. InnoDB's page compression saves space only through them.
package sparse

import (
	"bytes"
	"io"
	"os"
)

// blockBytes is the smallest hole on common file systems.
const blockBytes = 4096

var zeros [blockBytes]byte

// Append writes p at the file's offset, which must be its end, and leaves a hole for each block of zeros.
func Append(file *os.File, p []byte) (int, error) {
	end, err := file.Seek(int64(len(p)), io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	// Growing the file first makes a trailing hole, and keeps XFS from preallocating the blocks that are skipped.
	if err := file.Truncate(end); err != nil {
		return 0, err
	}

	offset := end - int64(len(p))
	for done := 0; done < len(p); {
		done += runLength(p[done:], offset+int64(done), true)
		length := runLength(p[done:], offset+int64(done), false)
		if _, err := file.WriteAt(p[done:done+length], offset+int64(done)); err != nil {
			return done, err
		}
		done += length
	}
	return len(p), nil
}

// runLength returns the length of the blocks at the start of p that are all zeros, or of those that are not. offset is
// where p is in its file.
func runLength(p []byte, offset int64, ofZeros bool) (length int) {
	for length < len(p) {
		size := min(len(p)-length, blockBytes-int((offset+int64(length))%blockBytes))
		if bytes.Equal(p[length:length+size], zeros[:size]) != ofZeros {
			break
		}
		length += size
	}
	return length
}
