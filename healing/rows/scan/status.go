package scan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Status is how far the comparison is, and what it has found.
func (s *Scanner) Status() model.Scan { return s.status(s.off()) }

func (s *Scanner) status(off string) model.Scan {
	set := s.o.Settings()
	s.mu.Lock()
	defer s.mu.Unlock()
	out := model.Scan{Off: off, Waits: s.why, LeftOut: s.is.leftOut(), Differ: []model.TableDiffer{}, Repaired: []model.TableDiffer{}, Failed: []model.LeftOut{}}
	for _, r := range s.asked {
		out.Asked += max(1, len(r.left))
	}
	if s.now.todo > 0 {
		out.Todo, out.Bytes, out.Done, out.Table = s.now.todo, s.now.bytes, min(s.now.done, s.now.bytes), s.now.table
	}
	if s.is.Data != s.o.Data() {
		return out
	}
	var oldest *table
	for _, t := range s.is.Tables {
		if t.Left != "" {
			out.LeftOut = append(out.LeftOut, model.LeftOut{Table: t.String(), Reason: t.Left})
			continue
		}
		if t.Failed != "" {
			out.Failed = append(out.Failed, model.LeftOut{Table: t.String(), Reason: t.Failed})
		}
		out.Tables++
		if oldest == nil || t.Proven.Before(oldest.Proven.Time) {
			oldest = t
		}
	}
	if oldest != nil {
		out.Proven, out.Oldest = oldest.Proven, oldest.String()
		out.Overdue = off == "" && set.Every > 0 && time.Since(cmp.Or(oldest.Proven.Time, s.is.Since.Time)) > set.Every
	}
	for _, d := range s.is.Differ {
		if d.Looked.IsZero() {
			out.Asked++
		}
		if d.Was.Any() {
			was := d.TableDiffer
			was.RowsDiffer, was.File = d.Was, d.WasIn
			out.Repaired = append(out.Repaired, was)
		}
		if d.stays() {
			out.Differ = append(out.Differ, d.TableDiffer)
		}
	}
	return out
}

// Proven is since when all rows are known to be the primary's; absent: they are not.
func (s *Scanner) Proven() state.Stamp {
	is := s.status("")
	if len(is.Differ) > 0 {
		return state.Stamp{}
	}
	return is.Proven
}

// Doubt is what was found to differ, nil for nothing. The replica goes on serving: other
// replicas may be no better. It does not ask for the last look at the server, which waits for
// the answer.
func (s *Scanner) Doubt() *state.Condition {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.is.Data != s.o.Data() {
		return nil
	}
	left := slices.DeleteFunc(slices.Clone(s.is.Differ), func(d *difference) bool { return !d.stays() })
	if len(left) == 0 {
		return nil
	}
	gravest := slices.MaxFunc(left, func(a, b *difference) int { return cmp.Compare(a.gravity(), b.gravity()) })
	d := &state.Condition{ID: conditions[gravest.gravity()], Since: gravest.Since, Way: gravest.Cure, Quoted: gravest.TableDiffer.String()}
	if gravest.Why != "" {
		d.Quoted += "; " + gravest.Why
	}
	if more := len(left) - 1; more > 0 {
		d.Quoted += fmt.Sprintf("; and in %d more tables", more)
	}
	return d
}
