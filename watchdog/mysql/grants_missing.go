package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
)

// MissingGrants are the statements that give the sidecar's own account what it
// lacks of Grants, one for each place that rights are given on; checksum is that
// of GrantsOptions. What a partial revoke takes away is missing, too.
func (s *Server) MissingGrants(ctx context.Context, checksum, repair bool) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		want := mysqlSidecarGrants
		if ss.version.flavor == flavorMariaDB {
			want = mariadbSidecarGrants
		}
		if checksum || repair {
			want = append(slices.Clone(want), checksumGrant)
		}
		if repair {
			want = append(want, repairGrants[ss.version.flavor])
		}
		return ss.missingGrantStatements(ctx, want)
	})
}

// missingGrantStatements are the statements that give this account what it lacks of these rights.
func (ss *session) missingGrantStatements(ctx context.Context, want []grant) ([]string, error) {
	rows, err := ss.query(ctx, "read own grants", "SHOW GRANTS")
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, r := range rows {
		for _, cell := range r.cells {
			lines = append(lines, cell.String)
		}
	}
	return grantStatementsToAdd(supportedGrants(want, ss.version.flavor, ss.version.number), lines, quote.Literal(ss.s.o.User)+"@'localhost'"), nil
}

// grantStatementsToAdd are the statements that would add what the lines of SHOW GRANTS do not
// have of what is wanted.
func grantStatementsToAdd(want []grant, lines []string, who string) (out []string) {
	for _, line := range lines {
		if rest, revoked := strings.CutPrefix(line, "REVOKE "); revoked {
			rights, _, _ := strings.Cut(rest, " FROM ")
			out = append(out, "GRANT "+rights+" TO "+who)
		}
	}
	var places []string
	missing := map[string][]string{}
	for _, g := range want {
		for right := range strings.SplitSeq(g.privileges, ", ") {
			if slices.ContainsFunc(lines, func(line string) bool { return grantsPrivilegeOn(line, right, g.on) }) {
				continue
			}
			if missing[g.on] == nil {
				places = append(places, g.on)
			}
			missing[g.on] = append(missing[g.on], right)
		}
	}
	for _, on := range places {
		out = append(out, "GRANT "+strings.Join(missing[on], ", ")+" ON "+on+" TO "+who)
	}
	return out
}

// grantsPrivilegeOn says that a line of SHOW GRANTS gives a right on a place, such as
// mysql.event: there, on its schema, or everywhere.
func grantsPrivilegeOn(line, right, on string) bool {
	if grantsGlobalPrivilege(line, right) {
		return true
	}
	schema, _, _ := strings.Cut(on, ".")
	for _, place := range []string{on, schema + ".*"} {
		given := strings.Replace(strings.ReplaceAll(line, "`", ""), " ON "+place+" TO ", " ON *.* TO ", 1)
		if place != "*.*" && !strings.Contains(line, " ON *.* TO ") && grantsGlobalPrivilege(given, right) {
			return true
		}
	}
	return false
}

// requirePrivilege refuses unless the account holds the privilege globally, with no
// schema taken out: information_schema hides the rest without a word.
func (ss *session) requirePrivilege(ctx context.Context, privilege string) error {
	rows, err := ss.query(ctx, "read own grants", "SHOW GRANTS")
	if err != nil {
		return err
	}
	held, revoked := false, false
	for _, r := range rows {
		for _, cell := range r.cells {
			held = held || grantsGlobalPrivilege(cell.String, privilege)
			revoked = revoked || strings.HasPrefix(cell.String, "REVOKE ")
		}
	}
	if !held || revoked {
		return fmt.Errorf("%w: the account needs %s on *.*, without partial revokes", ErrDenied, privilege)
	}
	return nil
}

// requireListingPrivileges refuses an account that would be shown a part of the objects.
func (ss *session) requireListingPrivileges(ctx context.Context, what string) error {
	for _, right := range ss.version.syntax().listingPrivileges {
		if err := ss.requirePrivilege(ctx, right); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return nil
}

// grantsGlobalPrivilege says that a line of SHOW GRANTS gives a privilege on *.*.
func grantsGlobalPrivilege(line, privilege string) bool {
	list, isGrant := strings.CutPrefix(line, "GRANT ")
	list, _, global := strings.Cut(list, " ON *.* TO ")
	rights := strings.Split(strings.ReplaceAll(list, ", ", ","), ",")
	return isGrant && global && (slices.Contains(rights, privilege) || slices.Contains(rights, "ALL PRIVILEGES"))
}
