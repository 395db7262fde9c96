package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"

	"resilver/watchdog/series"
	"resilver/watchdog/sys/asuser"
)

// mariadb-upgrade records the version to which it has upgraded the data in a file, and does nothing if that is of its own
// release series. The file thus describes the data, and not the node. MariaDB 11.0 renamed it, but reads both names.
const (
	upgradeInfoName    = "mariadb_upgrade_info"
	oldUpgradeInfoName = "mysql_upgrade_info"
	upgradeInfoRenamed = 110000
)

// upgradeInfoNames is in the order in which mariadb-upgrade looks for the files.
var upgradeInfoNames = []string{upgradeInfoName, oldUpgradeInfoName}

// DataSeries returns the release series, such as 1011, for which a MariaDB datadir was created or last upgraded. It is
// 0 if that is unknown.
//
// The system tables decide, because the file of mariadb-upgrade can be missing, or be left from other data. If that file
// names an older series than theirs, an upgrade has begun but not finished, and the older series counts. That does not
// apply to tables of a newer series than serverSeries, which no upgrade by this server can have written.
func DataSeries(datadir string, serverSeries int) (dataSeries int, err error) {
	defer wrapError(&err, "read the release series of the datadir")

	err = withResolvedDir(datadir, func(dir *asuser.Dir) error {
		version, err := systemTablesVersion(dir)
		dataSeries = version / 100
		if err != nil || dataSeries > serverSeries {
			return err
		}

		for _, name := range upgradeInfoNames {
			text, _, _ := readSmallFile(dir, name) // mariadb-upgrade, too, takes an unreadable file for a missing one
			if recorded := series.Of(string(text)); recorded != 0 {
				dataSeries = min(dataSeries, recorded)
				break
			}
		}
		return nil
	})
	return dataSeries, err
}

// systemTablesVersion returns the version of the MariaDB server that last wrote the definition of mysql.db, such as
// 101118. It is 0 if there is no such definition, as on MySQL. Every run of mariadb-upgrade rebuilds that table, and
// nothing else has a reason to. SQL does not show the number.
func systemTablesVersion(dir *asuser.Dir) (version int, err error) {
	const (
		frmMagic      = "\xfe\x01"
		versionOffset = 51
	)

	err = withResolvedDir(dir.Join("mysql"), func(schema *asuser.Dir) error {
		frm, _, err := readSmallFile(schema, "db.frm")
		if err == nil && len(frm) >= versionOffset+4 && string(frm[:len(frmMagic)]) == frmMagic {
			version = int(binary.LittleEndian.Uint32(frm[versionOffset:]))
		}
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return version, err
}

// writeUpgradeInfo gives a MariaDB clone the file of mariadb-upgrade for its system tables. mariadb-backup does not copy
// the donor's, and without one Debian's start script would run an upgrade beside the new server.
func writeUpgradeInfo(clone *asuser.Dir, owner asuser.Owner) (err error) {
	defer wrapError(&err, "record the release series of the data")

	version, err := systemTablesVersion(clone)
	if err != nil || version == 0 {
		return err
	}

	name, otherName := upgradeInfoName, oldUpgradeInfoName
	if version < upgradeInfoRenamed {
		name, otherName = otherName, name
	}
	text := fmt.Sprintf("%s.%d-MariaDB", series.Format(version/100), version%100)
	return errors.Join(clone.Remove(otherName), clone.WriteFor(owner, name, []byte(text), 0o644))
}
