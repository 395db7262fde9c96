package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/config/quote"
	"resilver/config/size"
	"resilver/healing/backup"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

const backupTransactionsHelp = `List the transactions in the binary log archive around a time or a GTID, to find
the one to undo, or before which to restore. The default is around the last one.
It shows the changed tables, the number of rows, and the keywords and objects of
DDL, but never values. It needs no sidecar. --time takes the same times as
"resilver restore".

--match keeps the transactions whose description contains a text, in any letter
case. Without --time, --gtid and --around, it searches the timeline backwards,
and prints each match at once. After --limit matches it prints only DDL, and it
ends when it has found that many DDL statements. Interrupt it at any time.

Otherwise, and in JSON, the list is oldest first. If there are more than --limit,
the nearest are shown, and DDL takes priority over row changes.

The ID of a backup selects that backup's timeline.`

// transactionSearch is one run of `resilver backup transactions`.
type transactionSearch struct {
	*app
	source backupSource
	around time.Duration
	match  string
	limit  int
	target backup.Target

	wholeTimeline bool
	repo          *backup.Repository
	request       backup.RecoveryRequest
	timeline      *backup.Timeline
}

// transactionsOutput is the JSON of `backup transactions`.
type transactionsOutput struct {
	Cluster  string      `json:"cluster"`
	Timeline int         `json:"timeline"`
	From     state.Stamp `json:"from"`
	Until    state.Stamp `json:"until"`
	pickedTransactions
	suggestedCommands
}

func (a *app) backupTransactionsCommand() *cobra.Command {
	s := &transactionSearch{app: a}
	c := &cobra.Command{
		Use:     "transactions [ID]",
		Args:    cobra.MaximumNArgs(1),
		Short:   "List the archived transactions around a time, to find a mistake",
		Long:    backupTransactionsHelp,
		Example: "  resilver backup transactions --time 'yesterday 14:03'\n  resilver backup transactions --match 'DROP TABLE'",
		RunE: func(c *cobra.Command, args []string) error {
			target, err := parseTarget(c, "gtid", time.Now())
			switch {
			case err != nil:
				return err
			case s.limit < 1 || s.around < 0:
				return &usageError{errors.New("--limit must be at least 1, and --around must not be negative")}
			case target != nil:
				s.target = *target
			}
			s.wholeTimeline = s.match != "" && target == nil && !c.Flags().Changed("around")

			ref := strings.Join(args, "")
			cfg, err := a.loadBackupConfig(c, &s.source, strings.Contains(ref, "/"))
			if err != nil {
				return err
			}
			return s.run(c.Context(), cfg, ref)
		},
	}
	s.source.addFlags(c)
	f := c.Flags()
	f.String("time", "", `list the transactions around this time, such as "2027-01-01 14:03"`)
	f.String("gtid", "", "list the transactions around this one")
	addDurationFlag(c, &s.around, "around", 5*time.Minute, "how far to look in both directions")
	f.StringVar(&s.match, "match", "", "keep those whose description contains this text, such as DROP or shop.orders")
	f.IntVar(&s.limit, "limit", 50, "the most transactions to show")
	addIdentityFlag(c, &s.source.identity)
	return c
}

// run lists the transactions. If segments are damaged, it lists those of the others and returns the error.
func (s *transactionSearch) run(ctx context.Context, cfg *config.Config, ref string) (err error) {
	if s.repo, s.request, err = openArchive(ctx, cfg, ref, s.target); err != nil {
		return err
	}
	if err := s.findTimeline(ctx); err != nil {
		return err
	}
	t := s.timeline
	from, until := t.Started.Truncate(time.Second), t.Last.Until.Add(time.Second).Truncate(time.Second)
	if !s.wholeTimeline {
		centre, err := s.findCentre(ctx)
		if err != nil {
			return err
		}
		from = slices.MaxFunc([]time.Time{from, centre.Add(-s.around)}, time.Time.Compare)
		until = slices.MinFunc([]time.Time{until, centre.Add(s.around)}, time.Time.Compare)
	}
	out := transactionsOutput{Cluster: t.Cluster, Timeline: t.Number, From: state.StampOf(from),
		Until: state.StampOf(slices.MinFunc([]time.Time{until, t.Last.Until.Truncate(time.Second)}, time.Time.Compare))}
	if !s.wantsJSON() {
		s.printPeriod(out)
	}

	picker := &transactionPicker{limit: s.limit}
	printer := &matchPrinter{transactionSearch: s, progress: s.newProgressLine()}
	printsAtOnce, endedEarly := s.wholeTimeline && !s.wantsJSON(), false
	damage := s.scan(ctx, from, until, printer.progress, func(listed listedTransaction) (more bool) {
		if picker.add(listed); printsAtOnce {
			printer.add(listed)
		}
		if endedEarly = s.wholeTimeline && picker.totalDDL == s.limit; endedEarly { // no older one would be shown
			out.From = listed.Committed
		}
		return !endedEarly
	})
	if damage != nil && (!errors.Is(damage, backup.ErrDamaged) || ctx.Err() != nil) {
		if len(printer.shown) > 0 {
			s.printCommands(s.suggestCommands(printer.shown), printer.shown[0])
		}
		if ctx.Err() != nil && !errors.Is(damage, backup.ErrDamaged) {
			return errors.New("interrupted; older transactions were not searched")
		}
		return damage
	}

	out.pickedTransactions = picker.pick()
	if printsAtOnce {
		out.Transactions, out.LeftOut, out.LeftOutDDL = printer.shown, printer.hidden, 0
	}
	out.suggestedCommands = s.suggestCommands(out.Transactions)
	if s.wantsJSON() {
		return errors.Join(damage, t.Damage, s.printJSON(out))
	}
	s.print(out, endedEarly)
	return errors.Join(damage, t.Damage)
}

// findTimeline finds the timeline with the target, or else one that overlaps the period around it.
func (s *transactionSearch) findTimeline(ctx context.Context) (err error) {
	s.timeline, err = s.repo.FindTimeline(ctx, s.request)
	if !errors.Is(err, backup.ErrUnreachable) || s.target.Time.IsZero() {
		return err
	}
	timelines, _ := s.repo.Timelines(ctx) // the first error says more
	for _, t := range slices.Backward(timelines) {
		isWanted := s.request.Backup == "" && cmp.Or(s.request.Cluster, t.Cluster) == t.Cluster
		isOutside := s.target.Time.Before(t.Started.Time) || s.target.Time.After(t.Last.Until.Time)
		if isWanted && isOutside && !t.Started.After(s.target.Time.Add(s.around)) && !t.Last.Until.Before(s.target.Time.Add(-s.around)) {
			s.timeline = t
			return nil
		}
	}
	return fmt.Errorf("--time is %s: %w", timeText(s.target.Time), err)
}

// findCentre returns the time around which to list.
func (s *transactionSearch) findCentre(ctx context.Context) (time.Time, error) {
	if !s.target.Time.IsZero() {
		return s.target.Time, nil
	}
	point, err := s.timeline.Locate(ctx, s.target)
	if !s.target.Before.IsZero() {
		return point.Time.Time, err
	}
	if point.LastIncluded != nil {
		return point.LastIncluded.Committed.Time, nil
	}
	return s.timeline.Last.Until.Time, nil // the scan reports errors
}

// scan passes the matching transactions of a period to take, newest first, until that returns false.
func (s *transactionSearch) scan(ctx context.Context, from, until time.Time, progress *progressLine, take func(listedTransaction) (more bool)) error {
	defer progress.end()
	defer progress.erase()
	match := strings.ToLower(s.match)

	read := func(segment backup.Segment) (matches []listedTransaction, _ error) {
		var list []binlog.Listed
		err := s.timeline.Read(ctx, segment, func(log io.Reader) (err error) {
			list, err = binlog.List(log)
			return err
		})

		reached := !s.target.Before.IsZero() && segment.Before.Contains(s.target.Before)
		for i, t := range list {
			committed := segment.CommitTime(i)
			isTarget := t.GTID == s.target.Before
			reached = reached || isTarget || !s.target.Time.IsZero() && !committed.Before(s.target.Time)
			if !committed.Before(from) && !committed.After(until) && strings.Contains(strings.ToLower(strings.Join(t.Descriptions, ", ")), match) {
				matches = append(matches, listedTransaction{GTID: t.GTID.String(), Committed: state.StampOf(committed), Bytes: t.Bytes,
					Rows: t.Rows, Descriptions: t.Descriptions, DDL: t.DDL, isTarget: isTarget, afterCentre: reached})
			}
		}
		return matches, err
	}

	return backup.Scan(ctx, s.timeline, from, until, read, func(segment backup.Segment, matches []listedTransaction) bool {
		for _, t := range slices.Backward(matches) {
			if !take(t) {
				return false
			}
		}
		percent := min(100, max(0, 100*until.Sub(segment.From.Time).Seconds()/max(1, until.Sub(from).Seconds())))
		progress.show(fmt.Sprintf("Searched back to %s (%.0f%%)", segment.From.In(zoneOf(s.target)).Format(zonedLayout), percent), false)
		return true
	})
}

// suggestedCommands are those for one of the listed transactions. They have the word GTID unless it is clear which.
type suggestedCommands struct {
	Restore string `json:"restore_command,omitempty"`
	Undo    string `json:"undo_command,omitempty"` // empty if none has only row changes
}

func (s *transactionSearch) suggestCommands(list []listedTransaction) (commands suggestedCommands) {
	if len(list) == 0 {
		return commands
	}
	gtid := beforeText(s.target)
	if gtid == "" && len(list) == 1 {
		gtid = list[0].GTID
	}
	backupID := s.selectingBackup(list)
	commands.Restore = s.source.restoreBeforeCommand(backupID, cmp.Or(gtid, "GTID"))

	if slices.ContainsFunc(list, func(t listedTransaction) bool { return t.Rows != nil && !t.DDL && cmp.Or(gtid, t.GTID) == t.GTID }) {
		words := append([]string{"resilver", "backup", "undo"}, s.source.flagWords()...)
		if backupID != "" {
			words = append(words, "--backup", backupID)
		}
		commands.Undo = quote.Shell(append(words, cmp.Or(gtid, "GTID"))...) + " > undo.sql"
	}
	return commands
}

// selectingBackup returns the ID of a backup that precedes the list, if a restore needs that to find the timeline.
func (s *transactionSearch) selectingBackup(list []listedTransaction) (id string) {
	isAmbiguous := slices.ContainsFunc(s.timeline.Neighbours(), func(other *backup.Timeline) bool {
		return cmp.Or(s.request.Cluster, other.Cluster) == other.Cluster &&
			slices.ContainsFunc(list, func(t listedTransaction) bool { return other.Has(t.target()) })
	})
	if !isAmbiguous && s.request.Backup == "" {
		return ""
	}
	for _, b := range s.timeline.Backups() {
		if id == "" || b.Taken.Before(list[0].Committed.Time) {
			id = b.ID
		}
	}
	return id
}

func (s *transactionSearch) printPeriod(out transactionsOutput) {
	t, zone := s.timeline, zoneOf(s.target)
	if !s.target.Time.IsZero() {
		s.printf("Around %s\n", timeText(s.target.Time))
	}
	s.printf("Timeline %d of cluster %s, from %s to %s\n", t.Number, t.Cluster, out.From.In(zone).Format(zonedLayout), out.Until.In(zone).Format(zonedLayout))
	if t.Last.Until.Sub(out.Until.Time) < time.Second {
		s.printf("The timeline ends there, %s ago.\n", takenAgoText(t.Last.Until))
	}
}

// print prints all that follows the period, except for the matches that a [matchPrinter] has printed.
func (s *transactionSearch) print(out transactionsOutput, endedEarly bool) {
	t, zone := s.timeline, zoneOf(s.target)
	if len(out.Transactions) == 0 {
		s.printf("%s\n", s.nothingFoundText())
	} else if !s.wholeTimeline {
		s.printf("\n")
		printTable(s.Stdout, s.rows(out))
	}
	if out.LeftOut > 0 {
		s.printf("\nNot shown: %s, %d of them DDL. Use --match, a more exact --time, or a higher --limit.\n",
			state.TransactionCount(int64(out.LeftOut)), out.LeftOutDDL)
	}
	if l := out.LargestLeftOut; l != nil && !slices.ContainsFunc(out.Transactions, func(t listedTransaction) bool { return t.GTID == l.GTID }) {
		s.printf("The largest of them is %s of %s, %s: %s\n", l.GTID, l.Committed.In(zone).Format(zonedLayout), size.Text(l.Bytes), s.describe(*l))
	}
	if endedEarly {
		s.printf("\nThe search has ended at --limit. Transactions before %s were not searched.\n", out.From.In(zone).Format(zonedLayout))
	} else if s.wholeTimeline && t.Number > 1 {
		s.printf("Earlier timelines were not searched. To search one, add the ID of one of its backups from `resilver backup list`.\n")
	}
	if len(out.Transactions) > 0 {
		s.printCommands(out.suggestedCommands, out.Transactions[0])
	}
}

// printCommands prints the commands, and warns if no backup precedes the oldest transaction of the list. It does not look
// for the restorable window, which takes a listing of the whole timeline.
func (s *transactionSearch) printCommands(commands suggestedCommands, oldest listedTransaction) {
	switch backups := s.timeline.Backups(); {
	case len(backups) == 0:
		s.printf("\nThis timeline has no restorable window; see `resilver backup list`.\n")
	case oldest.Committed.Before(backups[0].Taken.Truncate(time.Second)):
		s.printf("\nThe restorable window begins only at %s.\n", timeText(backups[0].Taken.In(zoneOf(s.target))))
	}
	s.printf("\nTo get the data as it was just before a transaction:\n  %s\n", commands.Restore)
	if commands.Undo != "" {
		s.printf("\nTo write SQL that undoes its row changes, and keeps later writes:\n  %s\n", commands.Undo)
	}
}

func (s *transactionSearch) nothingFoundText() string {
	switch {
	case s.wholeTimeline:
		return fmt.Sprintf("No transaction matches %q. Descriptions look like \"DELETE shop.orders\" and \"DROP TABLE shop.orders\".\n"+
			"A transaction appears only once it is archived, by default within a minute. If it is newer, repeat the command.", s.match)
	case s.match != "":
		return fmt.Sprintf("No transaction in this period matches %q. Widen it with --around 1h, or give only --match.", s.match)
	}
	return "There is no transaction in this period. Widen it with --around 1h."
}

// rows returns the table of transactions. It marks the centre, and says where some are left out.
func (s *transactionSearch) rows(out transactionsOutput) [][]string {
	rows := [][]string{{"", "COMMITTED", "GTID", "SIZE", "ROWS", "CHANGES"}}
	next, marked := 0, false
	addGap := func(until int) {
		if until > next {
			rows = append(rows, []string{"", fmt.Sprintf("... %d more", until-next), "", "", "", ""})
		}
	}
	for _, t := range out.Transactions {
		addGap(t.index)
		mark := ""
		if !marked && (t.isTarget || t.afterCentre && s.target.Before.IsZero()) {
			mark, marked = ">", true
		}
		rows = append(rows, []string{mark, t.Committed.In(zoneOf(s.target)).Format(zonedLayout), t.GTID, size.Text(t.Bytes), t.rowsText(), s.describe(t)})
		next = t.index + 1
	}
	addGap(len(out.Transactions) + out.LeftOut)
	return rows
}

// describe joins a transaction's descriptions. It shortens a long list, but keeps what matches.
func (s *transactionSearch) describe(t listedTransaction) string {
	const maxShown = 5
	var shown []string
	for i, description := range t.Descriptions {
		if i < maxShown || s.match != "" && strings.Contains(strings.ToLower(description), strings.ToLower(s.match)) {
			shown = append(shown, description)
		}
	}
	if hidden := len(t.Descriptions) - len(shown); hidden > 0 {
		shown = append(shown, fmt.Sprintf("and %d more", hidden))
	}
	return strings.Join(shown, ", ")
}
