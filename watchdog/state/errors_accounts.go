package state

// accountErrors are of appliers that met other accounts and rights than the source's.
var accountErrors = []errorRow{
	{applier, either, 1396, "", AccountMismatch, observed, "an account to create is here already, or one to change or drop is not"},
	{applier, mysql, 1410, "", AccountMismatch, observed, "the account of a GRANT is not here"},
	{applier, mariadb, 1133, "", AccountMismatch, observed, "the account of a GRANT is not here"},
	{applier, either, 1141, "", AccountMismatch, observed, "a right to revoke is not here"},
	{applier, either, 1147, "", AccountMismatch, observed, "a right on a table to revoke is not here"},
	{applier, either, 1403, "", AccountMismatch, observed, "a right on a procedure to revoke is not here"},
	{applier, either, 1269, "", AccountMismatch, observed, "the account of a REVOKE is not here"},
	{applier, either, 1449, "", AccountMismatch, listed, "the definer of a view or a program is not here"},
	{applier, mysql, 3162, "", AccountMismatch, listed, "an account is not here"},
	{applier, mysql, 3163, "", AccountMismatch, listed, "an account to create is here already"},
	{applier, mysql, 3523, "", AccountMismatch, observed, "a role is not here"},
	{applier, mysql, 3530, "", AccountMismatch, listed, "a role was not granted here"},
	{applier, mysql, 4006, "", AccountMismatch, listed, "an account to drop is a definer here"},
	{applier, mariadb, 1959, "", AccountMismatch, observed, "a role is not here"},
	{applier, mariadb, 1961, "", AccountMismatch, listed, "a role cannot be granted here"},
	{applier, mariadb, 1962, "", AccountMismatch, listed, "a role cannot be revoked here"},
	{applier, mariadb, 1973, "", AccountMismatch, listed, "an account to create is here already"},
	{applier, mariadb, 1974, "", AccountMismatch, listed, "an account to drop is not here"},
	{applier, mariadb, 1975, "", AccountMismatch, listed, "a role to create is here already"},
	{applier, mariadb, 1976, "", AccountMismatch, listed, "a role to drop is not here"},
}
