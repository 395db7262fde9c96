package undo

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"os"
)

// diskMap is a hash table in a temporary file. A key that was never set has the value 0. After an error, it does nothing.
type diskMap struct {
	file  *os.File
	slots int64
	err   error
}

// digest stands for a key. It is never zero in practice, which marks a free slot.
type digest [16]byte

const slotBytes = int64(len(digest{}) + 8)

// digestOf returns the digest of a row's cells within a name space.
func digestOf(space string, r row) digest {
	sum := sha256.Sum256(appendRow(append([]byte(space), 0), r))
	return digest(sum[:len(digest{})])
}

// newDiskMap returns a map with room for maxKeys.
func newDiskMap(dir string, maxKeys int64) (*diskMap, error) {
	file, err := createUnnamed(dir)
	if err != nil {
		return nil, err
	}
	m := &diskMap{file: file, slots: maxKeys + maxKeys/4 + 1}
	m.err = file.Truncate(m.slots * slotBytes)
	return m, nil
}

// close releases the file, and returns the first error of any operation.
func (m *diskMap) close() error {
	_ = m.file.Close() // nothing in it is needed
	return withSpaceHint(m.err)
}

// find returns the offset of the key's slot, or of a free one.
func (m *diskMap) find(key digest) (offset, value int64) {
	var slot [slotBytes]byte
	for n := int64(binary.LittleEndian.Uint64(key[:])>>1) % m.slots; m.err == nil; n = (n + 1) % m.slots {
		_, m.err = m.file.ReadAt(slot[:], n*slotBytes)
		if stored := slot[:len(key)]; bytes.Equal(stored, key[:]) || digest(stored) == (digest{}) {
			return n * slotBytes, int64(binary.LittleEndian.Uint64(slot[len(key):])) //nolint:gosec // see update
		}
	}
	return 0, 0
}

func (m *diskMap) get(key digest) int64 {
	_, value := m.find(key)
	return value
}

// update replaces the key's value by a function of it, and returns the old one.
func (m *diskMap) update(key digest, next func(old int64) int64) (old int64) {
	offset, old := m.find(key)
	if m.err == nil {
		_, m.err = m.file.WriteAt(binary.LittleEndian.AppendUint64(key[:], uint64(next(old))), offset) //nolint:gosec // keeps the bits
	}
	return old
}

func (m *diskMap) swap(key digest, value int64) (old int64) {
	return m.update(key, func(int64) int64 { return value })
}

func (m *diskMap) add(key digest, n int64) { m.update(key, func(old int64) int64 { return old + n }) }
