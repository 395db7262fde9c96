package binlog

import (
	"fmt"
	"maps"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

// checkTruncatedEnd checks a binary log that ends with a partial event although it is not the newest. It returns an
// error unless it can show that no committed transaction was cut off. next is the log that follows it.
//
// MariaDB leaves such an end when it is killed during a write, as on a full disk. Its crash recovery rolls the
// incomplete transaction back and keeps the file as it is. The next log then begins with the last GTIDs that recovery
// found complete. If those are the last complete ones that the file has now, nothing was cut off afterwards.
//
// MySQL removes the partial event during recovery, so there it is always damage.
func checkTruncatedEnd(o opener, truncated, next fileSummary) error {
	if !truncated.gtidList || !next.gtidList {
		return fmt.Errorf("%s is truncated but is not the newest log", truncated.file)
	}

	recovered, err := lastSequenceNumbers(*next.previousGTIDs)
	if err != nil {
		return err
	}
	complete, err := lastCompleteSequenceNumbers(o, truncated)
	if err != nil {
		return err
	}

	if !maps.Equal(complete, recovered) {
		return fmt.Errorf("%s is truncated and may lack committed transactions: its complete transactions do not end at %q, where %s begins",
			truncated.file, *next.previousGTIDs, next.file)
	}
	return nil
}

// lastCompleteSequenceNumbers returns the sequence number of the last complete transaction of each domain and server,
// as of the end of a MariaDB binary log. If the log has no transaction of a domain and server, the number comes from
// the GTID list at its start.
func lastCompleteSequenceNumbers(o opener, log fileSummary) (map[gtidset.Source]uint64, error) {
	last, err := lastSequenceNumbers(*log.previousGTIDs)
	if err != nil {
		return nil, err
	}

	// The assembler holds one transaction at a time, because a log may have millions.
	assembler := transactionAssembler{file: log.file, wanted: map[int64]string{}}
	_, err = walk(o, log.file, false, log.extent.end, func(e event) error {
		if e.kind == rowlog.MariaDBGTIDEvent {
			clear(assembler.wanted)
			assembler.wanted[e.offset] = rowlog.ParseGTID(e.kind, e.server, e.body)
		}
		if err := assembler.addEvent(e); err != nil || len(assembler.found) == 0 {
			return err
		}

		writer, number, err := gtidset.Cut(assembler.found[0].GTID)
		last[writer] = number
		assembler.found = nil
		return err
	})
	return last, err
}
