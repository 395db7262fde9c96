package backup

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"filippo.io/age"
)

// pack writes the archive of dir. Reading, compression, encryption and the reader of out run concurrently.
func (r *Repository) pack(ctx context.Context, out io.Writer, dir string, m Manifest, progress func(done, total int64)) error {
	return r.compress(out, r.threads(), func(w io.Writer) error { return writeTar(w, dir, m, newMeter(ctx, m.Bytes, progress)) })
}

// compress writes to out what write yields, compressed by this many threads, and encrypted if there are recipients.
func (r *Repository) compress(out io.Writer, threads int, write func(io.Writer) error) error {
	buffered := bufio.NewWriterSize(out, copyBytes)
	var sink io.Writer = buffered
	var encryptor io.WriteCloser
	if r.Encrypts() {
		var err error
		if encryptor, err = age.Encrypt(buffered, r.recipients...); err != nil {
			return fmt.Errorf("backup.age.recipients: %w", err)
		}
		sink = encryptor
	}

	compressor, err := newFrameWriter(sink, threads)
	if err != nil {
		return err
	}
	if err := cmp.Or(write(compressor), compressor.Close()); err != nil {
		return err
	}
	if encryptor != nil {
		if err := encryptor.Close(); err != nil {
			return err
		}
	}
	return buffered.Flush()
}

// writeTar writes the manifest and then the tree in dir, which must still have exactly the files of the manifest.
func writeTar(out io.Writer, dir string, m Manifest, meter *meter) error {
	manifest, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}
	if len(manifest) > maxManifestBytes {
		return fmt.Errorf("%s has too many files (%d)", dir, m.FileCount)
	}

	archive := tar.NewWriter(out)
	taken := m.Taken.Truncate(time.Second)
	if err := archive.WriteHeader(&tar.Header{Name: manifestName, Size: int64(len(manifest)), Mode: 0o600, ModTime: taken}); err != nil {
		return err
	}
	if _, err := archive.Write(manifest); err != nil {
		return err
	}
	if err := archive.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: dataDir + "/", Mode: 0o700, ModTime: taken}); err != nil {
		return err
	}

	expected := m.Files
	changed := fmt.Errorf("%s changed while it was being saved", dir)
	err = walk(meter.ctx, dir, func(e entry) error {
		header := &tar.Header{Name: dataDir + "/" + e.path, Mode: int64(e.Mode & 0o777), ModTime: time.Unix(e.Mtim.Sec, 0)}
		if e.IsDir() {
			header.Typeflag, header.Name = tar.TypeDir, header.Name+"/"
			return archive.WriteHeader(header)
		}

		if len(expected) == 0 || expected[0].Path != e.path || expected[0].Bytes != e.Size {
			return changed
		}
		expected, header.Size = expected[1:], e.Size
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		return e.read(func(file io.Reader) error {
			if err := meter.copy(archive, file, e.Size); err != nil {
				return fmt.Errorf("%s: %w", e.path, err)
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	if len(expected) > 0 {
		return changed
	}
	return archive.Close()
}
