package cli

import (
	"io"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// printArchiveHint tells an operator who does not wait for a rejoin how to find its
// archive. The path is not known until the archive is written.
func printArchiveHint(w io.Writer, id string) {
	safeFprintf(w, "Any errant transactions are archived, but not applied to the primary.\n")
	safeFprintf(w, "When the rejoin has finished, run `resilver history %s` to find the archive, then review it and replay it on the primary.\n", quote.Shell(id))
}

// printArchive shows where a rejoin or rebuild saved errant transactions.
func printArchive(w io.Writer, r model.Record) {
	archive := r.Archive
	if archive == nil || archive.Transactions == 0 {
		return
	}

	// After a failure the node may still have the transactions, and the next attempt
	// archives them again. A reminder now could get them replayed twice.
	if r.Outcome != model.Healed {
		return
	}

	safeFprintf(w, "Errant transactions (%d) are archived on %s in %s\n", archive.Transactions, r.Node, archive.Path)
	safeFprintf(w, "The primary does not have these transactions, and resilver does not replay them.\n")
	if archive.Unacknowledged {
		safeFprintf(w, "No client saw them succeed. The application may have retried them, so a replay could apply them twice.\n")
		return
	}
	safeFprintf(w, "Fix: copy the archive to the primary, review it, and replay it with the commands in its manifest.json (see docs/errant.md)\n")
}
