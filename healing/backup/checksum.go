package backup

import (
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"io"
	"sync"
)

// hashBytes is how much a hashingReader collects before it hashes.
const hashBytes = 512 << 10

// hashingReader computes the size and the checksum of what is read through it. It hashes on another core while the reading
// goes on: SHA-256 cannot be split, and is the slowest stage of a backup on a CPU without instructions for it.
type hashingReader struct {
	from  io.Reader
	bytes int64
	err   error // of from, other than io.EOF

	collected []byte
	busy      sync.WaitGroup // guards the rest
	hashing   []byte
	sum       hash.Hash
}

func newHashingReader(from io.Reader) *hashingReader {
	return &hashingReader{from: from, sum: sha256.New()}
}

func (h *hashingReader) Read(p []byte) (int, error) {
	n, err := h.from.Read(p[:min(len(p), hashBytes-len(h.collected))])
	h.bytes += int64(n)
	if h.collected = append(h.collected, p[:n]...); len(h.collected) == hashBytes {
		h.startHashing()
	}
	if err != nil && err != io.EOF {
		h.err = err
	}
	return n, err
}

func (h *hashingReader) startHashing() {
	h.busy.Wait()
	h.collected, h.hashing = h.hashing[:0], h.collected
	h.busy.Go(func() { h.sum.Write(h.hashing) })
}

// checksum returns the SHA-256 of what has been read so far.
func (h *hashingReader) checksum() string {
	h.startHashing()
	h.busy.Wait()
	return hex.EncodeToString(h.sum.Sum(nil))
}
