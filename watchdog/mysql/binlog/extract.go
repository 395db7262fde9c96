package binlog

import (
	"fmt"
	"io"
	"os"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// Extract writes transactions, whose events are all of one format, to w as a
// log of their own, which the engine's tool replays: that format, and then
// every event as it is in its file, byte by byte, the checksum included.
func Extract(w io.Writer, list []Transaction) error {
	src := fileCache{}
	defer src.close()
	if _, err := io.WriteString(w, rowlog.Magic); err != nil {
		return err
	}
	for i, t := range list {
		switch {
		case t.Format != list[0].Format:
			return fmt.Errorf("%s has a different log format from %s", t.GTID, list[0].GTID)
		case i == 0:
			if err := src.copy(w, t.Format); err != nil {
				return err
			}
		}
		for _, p := range t.Events {
			if err := src.copy(w, p); err != nil {
				return err
			}
		}
	}
	return nil
}

// fileCache keeps the file open that was read last.
type fileCache struct{ f *os.File }

func (s *fileCache) open(path string) error {
	if s.f != nil && s.f.Name() == path {
		return nil
	}
	s.close()
	f, err := safefile.Open(path)
	if err == nil {
		s.f = f
	}
	return err
}

func (s *fileCache) copy(w io.Writer, p FileRange) error {
	if err := s.open(p.File); err != nil {
		return err
	}
	n, err := io.Copy(w, io.NewSectionReader(s.f, p.Offset, p.Length))
	if err == nil && n != p.Length {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return fmt.Errorf("copy from %s at %d: %w", p.File, p.Offset, err)
	}
	return nil
}

func (s *fileCache) close() {
	if s.f != nil {
		_ = s.f.Close()
		s.f = nil
	}
}
