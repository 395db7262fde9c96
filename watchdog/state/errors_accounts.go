package state

// accountErrors are of appliers that met other accounts and rights than the source's.
var accountErrors = []errorRow{
	{applier, either, 1396, "", AccountMismatch, observed, "an account to create already exists, or one to alter or drop is missing"},
	{applier, mysql, 1410, "", AccountMismatch, observed, "the account of a GRANT is missing"},
	{applier, mariadb, 1133, "", AccountMismatch, observed, "the account of a GRANT is missing"},
	{applier, either, 1141, "", AccountMismatch, observed, "a privilege to revoke is missing"},
	{applier, either, 1147, "", AccountMismatch, observed, "a privilege on a table to revoke is missing"},
	{applier, either, 1403, "", AccountMismatch, observed, "a privilege on a procedure to revoke is missing"},
	{applier, either, 1269, "", AccountMismatch, observed, "the account of a REVOKE is missing"},
	{applier, either, 1449, "", AccountMismatch, listed, "the definer of a view or stored program is missing"},
	{applier, mysql, 3162, "", AccountMismatch, listed, "an account is missing"},
	{applier, mysql, 3163, "", AccountMismatch, listed, "an account to create already exists"},
	{applier, mysql, 3523, "", AccountMismatch, observed, "a role is missing"},
	{applier, mysql, 3530, "", AccountMismatch, listed, "a role was not granted on the replica"},
	{applier, mysql, 4006, "", AccountMismatch, listed, "an account to drop is a definer on the replica"},
	{applier, mariadb, 1959, "", AccountMismatch, observed, "a role is missing"},
	{applier, mariadb, 1961, "", AccountMismatch, listed, "a role cannot be granted on the replica"},
	{applier, mariadb, 1962, "", AccountMismatch, listed, "a role cannot be revoked on the replica"},
	{applier, mariadb, 1973, "", AccountMismatch, listed, "an account to create already exists"},
	{applier, mariadb, 1974, "", AccountMismatch, listed, "an account to drop is missing"},
	{applier, mariadb, 1975, "", AccountMismatch, listed, "a role to create already exists"},
	{applier, mariadb, 1976, "", AccountMismatch, listed, "a role to drop is missing"},
}
