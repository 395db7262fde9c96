package state

// rowErrors are of appliers that met other rows than the source's, and of
// transactions that ended there in another way than here.
var rowErrors = []errorRow{
	{applier, either, 1032, "", RowMissing, observed, "a row to change or delete is missing"},
	{applier, either, 1452, "", RowMissing, observed, "the parent of a row is missing"},
	{applier, either, 1216, "", RowMissing, listed, "the parent of a row is missing"},
	{applier, either, 1062, "", DuplicateKey, observed, "a row to insert, or its unique key, already exists"},
	{applier, either, 1022, "", DuplicateKey, listed, "a row to insert, or its unique key, already exists"},
	{applier, either, 1169, "", DuplicateKey, listed, "a row to insert, or its unique key, already exists"},
	{applier, either, 1586, "", DuplicateKey, listed, "a row to insert, or its unique key, already exists"},
	{applier, either, 1859, "", DuplicateKey, listed, "the replica's rows violate a new unique index"},
	{applier, either, 1451, "", ExtraRow, observed, "a row to delete has a child on the replica that the source does not have"},
	{applier, either, 1217, "", ExtraRow, listed, "a row to delete has a child on the replica that the source does not have"},
	{applier, either, 1761, "", ExtraRow, listed, "a cascading update would create a duplicate child row"},
	{applier, either, 1762, "", ExtraRow, listed, "a cascading update would create a duplicate child row"},
	{applier, either, 1701, "", ExtraRow, listed, "a table to truncate has children on the replica"},

	{applier, mysql, 13113, "", ResultMismatch, observed, "a statement failed on the source, but succeeded or failed differently on the replica"},
	{applier, mariadb, 0, "", ResultMismatch, observed, "a statement failed on the source, but succeeded or failed differently on the replica"},
	{applier, either, 3002, "", ResultMismatch, listed, "a statement failed on the source, but succeeded or failed differently on the replica"},
	{applier, either, 3001, "", ResultMismatch, listed, "a statement was interrupted half-way on the source"},
	{applier, either, 1397, "", ResultMismatch, observed, "a prepared XA transaction is missing"},
	{applier, either, 1402, "", ResultMismatch, listed, "a transaction that XA PREPARE left open was rolled back on the replica"},
	{applier, either, 1440, "", ResultMismatch, listed, "a transaction with the same XID is already prepared"},
	{applier, mysql, 3648, "", ResultMismatch, observed, "a partial JSON update does not match the replica's value"},
	{applier, mysql, 3725, "", ResultMismatch, listed, "a definition was changed on the replica, and not on the source"},
	{applier, mysql, 13119, "", LostEvents, observed, "the source logged a LOST_EVENTS incident"},
	{applier, mariadb, 1590, "", LostEvents, observed, "the source logged a LOST_EVENTS incident"},

	{applier, mariadb, 1950, "", StoppedByErrant, observed, "a local transaction has used the source's next sequence number (gtid_strict_mode)"},
}
