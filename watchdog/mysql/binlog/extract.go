package binlog

import (
	"fmt"
	"io"
	"os"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// Extract writes transactions to w as a binary log that mysqlbinlog or mariadb-binlog can replay. It copies their
// format description event, which they must share, and then their events byte for byte, including checksums.
func Extract(w io.Writer, list []Transaction) error {
	files := fileCache{}
	defer files.close()

	if _, err := io.WriteString(w, rowlog.Magic); err != nil {
		return err
	}
	if len(list) > 0 {
		if err := files.copy(w, list[0].Format); err != nil {
			return err
		}
	}

	for _, t := range list {
		if t.Format != list[0].Format {
			return fmt.Errorf("%s has a different log format from %s", t.GTID, list[0].GTID)
		}
		for _, part := range t.Events {
			if err := files.copy(w, part); err != nil {
				return err
			}
		}
	}
	return nil
}

// fileCache keeps the most recently read file open.
type fileCache struct{ f *os.File }

// open returns a reader that starts at a byte range of a log, and may continue after it. The caller must close the
// reader before it opens another range.
func (c *fileCache) open(part FileRange) (io.ReadCloser, error) {
	if part.decrypted != nil {
		return part.decrypted.open(part)
	}

	if c.f == nil || c.f.Name() != part.File {
		c.close()
		f, err := safefile.Open(part.File)
		if err != nil {
			return nil, err
		}
		c.f = f
	}
	return io.NopCloser(io.NewSectionReader(c.f, part.Offset, part.Length)), nil
}

// copy writes a byte range of a file to w. It fails if the file ends within the range.
func (c *fileCache) copy(w io.Writer, part FileRange) error {
	r, err := c.open(part)
	if err != nil {
		return err
	}
	defer r.Close()

	n, err := io.Copy(w, io.LimitReader(r, part.Length))
	if err == nil && n != part.Length {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return fmt.Errorf("copy from %s at %d: %w", part.File, part.Offset, err)
	}
	return nil
}

func (c *fileCache) close() {
	if c.f != nil {
		_ = c.f.Close()
		c.f = nil
	}
}
