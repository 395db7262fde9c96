package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	"resilver/healing/backup/store"
)

// A timeline gains two objects a minute, so nothing that is done regularly may list all of it.
const (
	// headObjects is how much of a timeline is listed to find its first segment.
	headObjects = 64
	// tailSegments is how close to the end of a timeline a listing of the rest must begin.
	tailSegments = 256
)

// parseSegmentName returns the number of the segment to which an object belongs.
func parseSegmentName(name string) (number int, isJSON, ok bool) {
	if len(name) <= segmentDigits {
		return 0, false, false
	}
	number, err := strconv.Atoi(name[:segmentDigits])
	rest := name[segmentDigits:]
	return number, rest == ".json", err == nil && number > 0 && (rest == ".json" || strings.Contains(rest, segmentSuffix))
}

func segmentJSON(dir string, number int) string {
	return fmt.Sprintf("%s/%0*d.json", dir, segmentDigits, number)
}

// fromSegment returns the range that begins with a segment's objects. Those of no segment follow the last one.
func fromSegment(dir string, number, limit int) store.Range {
	return store.Range{Prefix: dir + "/", After: fmt.Sprintf("%s/%0*d", dir, segmentDigits, number), Limit: limit}
}

// segments returns the numbers of the segments whose description, or else whose transactions, are among the objects.
// They are sorted.
func (c contents) segments(descriptions bool) (numbers []int) {
	for name := range c {
		if number, isJSON, ok := parseSegmentName(name); ok && isJSON == descriptions {
			numbers = append(numbers, number)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// timelineEnds has the objects at both ends of a timeline.
type timelineEnds struct {
	head contents // has the first description
	tail contents // has the last description, and all that follows it
}

// lastListedKey is the key in the memory of the number of a timeline's last segment.
type lastListedKey string

// listEnds lists both ends of a timeline. That takes two requests, and the first time a few more to find the end.
func (r *Repository) listEnds(ctx context.Context, dir string) (ends timelineEnds, _ error) {
	ends.head = contents{}
	for next := (store.Range{Prefix: dir + "/", Limit: headObjects}); len(ends.head.segments(true)) == 0; {
		objects, err := r.store.List(ctx, next)
		if err != nil {
			return ends, err
		}
		if maps.Copy(ends.head, contentsOf(objects)); len(objects) < next.Limit {
			return timelineEnds{ends.head, ends.head}, nil
		}
		next.After, next.Limit = objects[len(objects)-1].Name, store.PageObjects
	}

	first := ends.head.segments(true)[0]
	from, isKnown := recall[int](r.memory, lastListedKey(dir))
	if !isKnown {
		var err error
		if from, err = r.findNearEnd(ctx, dir, first); err != nil {
			return ends, err
		}
	}
	for _, from := range []int{from, first} { // the last segments may have been deleted
		objects, err := r.store.List(ctx, fromSegment(dir, from, 0))
		if err != nil {
			return ends, err
		}
		ends.tail = contentsOf(objects)
		if numbers := ends.tail.segments(true); len(numbers) > 0 {
			r.memory.note(lastListedKey(dir), numbers[len(numbers)-1])
			break
		}
	}
	return ends, nil
}

// findNearEnd returns a segment that exists, by a binary search from first. It is near the end unless some are missing.
func (r *Repository) findNearEnd(ctx context.Context, dir string, first int) (int, error) {
	present, absent := first, 0
	for absent == 0 || absent-present > tailSegments {
		number := (present + absent) / 2
		if absent == 0 {
			number = present + 8*(present-first) + tailSegments
		}

		switch object, err := r.store.Open(ctx, segmentJSON(dir, number)); {
		case err == nil:
			present = number
			_ = object.Close()
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission):
			absent = number
		default:
			return 0, err
		}
	}
	return present, nil
}

// findMissing lists the segments from first to last, but at most maxPages pages unless that is 0. It returns those that lack
// an object, in ascending order, and the first that it has not checked.
func (t *Timeline) findMissing(ctx context.Context, first, last, maxPages int) (missing []int, next int, _ error) {
	for pages := 0; first <= last && (maxPages == 0 || pages < maxPages); pages++ {
		limit := min(store.PageObjects, 2*(last-first)+headObjects)
		objects, err := t.repo.store.List(ctx, fromSegment(t.dir(), first, limit))
		if err != nil {
			return nil, 0, err
		}

		// A full page may end within a segment.
		end := last + 1
		if len(objects) == limit {
			name := baseName(objects[len(objects)-1])
			if number, err := strconv.Atoi(name[:min(len(name), segmentDigits)]); err == nil {
				end = min(end, max(number, first+1))
			}
		}

		page := contentsOf(objects)
		described, stored := page.segments(true), page.segments(false)
		for ; first < end; first++ {
			_, isDescribed := slices.BinarySearch(described, first)
			if _, isStored := slices.BinarySearch(stored, first); !isDescribed || !isStored {
				missing = append(missing, first)
			}
		}
	}
	return missing, first, nil
}

// survey is what a repository knows about the missing segments of a timeline. Its key in the memory is a surveyKey.
type survey struct {
	missing []int // in ascending order
	next    int   // the segment at which the next listing begins
}

type surveyKey string

// missingSegments returns the segments that lack an object, in ascending order. A repository lists all of a timeline only
// the first time. Each later call lists the next page, and so finds a loss when its turn comes.
func (t *Timeline) missingSegments(ctx context.Context) ([]int, error) {
	known, isKnown := recall[survey](t.repo.memory, surveyKey(t.dir()))
	if n := len(known.missing); n > 0 && known.missing[n-1] >= t.first {
		// The window begins after the last one. If that is back, so may the others be.
		still, _, err := t.findMissing(ctx, known.missing[n-1], known.missing[n-1], 1)
		if err != nil {
			return nil, err
		}
		if len(still) == 0 {
			known, isKnown = survey{}, false
		}
	}

	from, maxPages := t.first, 0
	if isKnown {
		maxPages = 1
	}
	if known.next > t.first && known.next <= t.Last.Number {
		from = known.next
	}

	found, next, err := t.findMissing(ctx, from, t.Last.Number, maxPages)
	if err != nil {
		return nil, err
	}
	for _, number := range known.missing {
		if number >= t.first && number <= t.Last.Number && (number < from || number >= next) {
			found = append(found, number)
		}
	}
	slices.Sort(found)
	if next > t.Last.Number {
		next = 0
	}
	t.repo.memory.note(surveyKey(t.dir()), survey{found, next})
	return found, nil
}
