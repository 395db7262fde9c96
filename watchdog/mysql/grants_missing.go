package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
)

// MissingGrants returns GRANT statements for the privileges that the sidecar's own account needs but lacks, one
// statement per scope. The parameter checksum adds the privilege to compare tables. The parameter repair adds that
// privilege too, and those to repair rows. A privilege that is partially revoked counts as missing.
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

// missingGrantStatements returns the GRANT statements that give the session's account the wanted privileges it lacks.
func (ss *session) missingGrantStatements(ctx context.Context, want []grant) ([]string, error) {
	lines, err := ss.showGrants(ctx)
	if err != nil {
		return nil, err
	}

	want = supportedGrants(want, ss.version.flavor, ss.version.number)
	account := quote.Literal(ss.server.opts.User) + "@'localhost'"
	return grantStatementsToAdd(want, lines, account), nil
}

// showGrants returns the lines of SHOW GRANTS for the session's account.
func (ss *session) showGrants(ctx context.Context) ([]string, error) {
	rows, err := ss.query(ctx, "read own grants", "SHOW GRANTS")
	if err != nil {
		return nil, err
	}

	var lines []string
	for _, r := range rows {
		for _, cell := range r.cells { // the only column is named after the account
			lines = append(lines, cell.String)
		}
	}
	return lines, nil
}

// grantStatementsToAdd compares the wanted privileges with an account's lines of SHOW GRANTS. It returns the GRANT
// statements that undo its partial revokes, and then one per scope for the privileges that it lacks.
func grantStatementsToAdd(want []grant, lines []string, account string) (statements []string) {
	for _, line := range lines {
		if rest, isRevoke := strings.CutPrefix(line, "REVOKE "); isRevoke {
			revoked, _, _ := strings.Cut(rest, " FROM ")
			statements = append(statements, "GRANT "+revoked+" TO "+account)
		}
	}

	var scopes []string // the keys of missing, in order
	missing := map[string][]string{}
	for _, g := range want {
		for privilege := range strings.SplitSeq(g.privileges, ", ") {
			if slices.ContainsFunc(lines, func(line string) bool { return grantsPrivilegeOn(line, privilege, g.on) }) {
				continue
			}
			if missing[g.on] == nil {
				scopes = append(scopes, g.on)
			}
			missing[g.on] = append(missing[g.on], privilege)
		}
	}

	for _, scope := range scopes {
		statements = append(statements, "GRANT "+strings.Join(missing[scope], ", ")+" ON "+scope+" TO "+account)
	}
	return statements
}

// grantsPrivilegeOn reports whether a line of SHOW GRANTS gives a privilege on a scope such as mysql.event. The line may
// name that scope, its whole schema, or *.*.
func grantsPrivilegeOn(line, privilege, scope string) bool {
	if grantsGlobalPrivilege(line, privilege) {
		return true
	}

	schema, _, _ := strings.Cut(scope, ".")
	for _, covering := range []string{scope, schema + ".*"} {
		// If the line is for this scope, rewrite it as a global grant, so that the same parser can read it.
		asGlobal := strings.Replace(strings.ReplaceAll(line, "`", ""), " ON "+covering+" TO ", " ON *.* TO ", 1)
		if covering != "*.*" && !strings.Contains(line, " ON *.* TO ") && grantsGlobalPrivilege(asGlobal, privilege) {
			return true
		}
	}
	return false
}

// requirePrivilege returns ErrDenied unless the session's account has the privilege on *.* and has no partial revokes.
// Callers check this because information_schema silently hides the objects on which an account lacks privileges. The
// session should come from sessionWithCurrentGrants.
func (ss *session) requirePrivilege(ctx context.Context, privilege string) error {
	lines, err := ss.showGrants(ctx)
	if err != nil {
		return err
	}

	granted := slices.ContainsFunc(lines, func(line string) bool { return grantsGlobalPrivilege(line, privilege) })
	hasRevokes := slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line, "REVOKE ") })
	if !granted || hasRevokes {
		return fmt.Errorf("%w: the account needs %s on *.*, without partial revokes", ErrDenied, privilege)
	}
	return nil
}

// requireListingPrivileges returns ErrDenied unless the account may list all tables, triggers, routines and events.
// Without those privileges, the server would silently omit some. The argument what names the operation in the error.
func (ss *session) requireListingPrivileges(ctx context.Context, what string) error {
	for _, privilege := range ss.version.syntax().listingPrivileges {
		if err := ss.requirePrivilege(ctx, privilege); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return nil
}

// grantsGlobalPrivilege reports whether a line of SHOW GRANTS gives a privilege on *.*.
func grantsGlobalPrivilege(line, privilege string) bool {
	rest, isGrant := strings.CutPrefix(line, "GRANT ")
	list, _, isGlobal := strings.Cut(rest, " ON *.* TO ")
	if !isGrant || !isGlobal {
		return false
	}

	granted := strings.Split(strings.ReplaceAll(list, ", ", ","), ",")
	return slices.Contains(granted, privilege) || slices.Contains(granted, "ALL PRIVILEGES")
}
