package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// mustHold refuses unless the account holds the privilege globally, with no
// schema taken out: information_schema hides the rest without a word.
func (ss *session) mustHold(ctx context.Context, privilege string) error {
	rows, err := ss.query(ctx, "read own grants", "SHOW GRANTS")
	if err != nil {
		return err
	}
	held, revoked := false, false
	for _, r := range rows {
		for _, cell := range r.cells {
			held = held || holds(cell.String, privilege)
			revoked = revoked || strings.HasPrefix(cell.String, "REVOKE ")
		}
	}
	if !held || revoked {
		return fmt.Errorf("%w: the account needs %s on *.*, without partial revokes", ErrDenied, privilege)
	}
	return nil
}

// mustSeeAll refuses an account that would be shown a part of the objects.
func (ss *session) mustSeeAll(ctx context.Context, what string) error {
	for _, right := range ss.version.words().sees {
		if err := ss.mustHold(ctx, right); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return nil
}

// holds says that a line of SHOW GRANTS gives a privilege on *.*.
func holds(line, privilege string) bool {
	list, isGrant := strings.CutPrefix(line, "GRANT ")
	list, _, global := strings.Cut(list, " ON *.* TO ")
	rights := strings.Split(strings.ReplaceAll(list, ", ", ","), ",")
	return isGrant && global && (slices.Contains(rights, privilege) || slices.Contains(rights, "ALL PRIVILEGES"))
}
