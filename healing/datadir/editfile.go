package datadir

import (
	"bytes"
	"errors"

	"golang.org/x/sys/unix"

	"resilver/healing/regular"
)

// EditFile replaces a small file at the top of a copy with what edit makes of
// it; it stays its owner's. A file that is not there stays so.
func EditFile(flat Ref, name string, edit func([]byte) []byte) (err error) {
	defer explain(&err, "edit %s", name)
	dir, err := flat.open()
	if err != nil {
		return err
	}
	defer dir.Close()
	f, st, err := openSmall(dir, name)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	if err != nil {
		return err
	}
	label, unlabelled := labelOf(f)
	data, err := regular.ReadAll(f, maxSmall)
	if err := errors.Join(err, unlabelled); err != nil {
		return err
	}
	edited := edit(data)
	if bytes.Equal(edited, data) {
		return nil
	}
	return replaceFile(dir, name, edited, st.Mode&0o777, &owning{uid: st.Uid, gid: st.Gid, label: label})
}
