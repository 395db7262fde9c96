package state

// rowErrors are of appliers that met other rows than the source's, and of
// transactions that ended there in another way than here.
var rowErrors = []errorRow{
	{applier, either, 1032, "", RowMissing, observed, "a row to change or delete is not here"},
	{applier, either, 1452, "", RowMissing, observed, "the parent of a row is not here"},
	{applier, either, 1216, "", RowMissing, listed, "the parent of a row is not here"},
	{applier, either, 1062, "", DuplicateKey, observed, "a row to insert, or its unique key, is here already"},
	{applier, either, 1022, "", DuplicateKey, listed, "a row to insert, or its unique key, is here already"},
	{applier, either, 1169, "", DuplicateKey, listed, "a row to insert, or its unique key, is here already"},
	{applier, either, 1586, "", DuplicateKey, listed, "a row to insert, or its unique key, is here already"},
	{applier, either, 1859, "", DuplicateKey, listed, "a unique index cannot be made of the rows here"},
	{applier, either, 1451, "", ExtraRow, observed, "a row to delete has a child here that the source does not have"},
	{applier, either, 1217, "", ExtraRow, listed, "a row to delete has a child here that the source does not have"},
	{applier, either, 1761, "", ExtraRow, listed, "a change of a parent would double a child here"},
	{applier, either, 1762, "", ExtraRow, listed, "a change of a parent would double a child here"},
	{applier, either, 1701, "", ExtraRow, listed, "a table to truncate has children here"},

	{applier, mysql, 13113, "", OtherOutcome, observed, "a statement failed at the source, and not, or otherwise, here"},
	{applier, mariadb, 0, "", OtherOutcome, observed, "a statement failed at the source, and not, or otherwise, here"},
	{applier, either, 3002, "", OtherOutcome, listed, "a statement failed at the source, and not, or otherwise, here"},
	{applier, either, 3001, "", OtherOutcome, listed, "a statement was broken off half-way at the source"},
	{applier, either, 1397, "", OtherOutcome, observed, "a transaction that XA PREPARE left open is not here any more"},
	{applier, either, 1402, "", OtherOutcome, listed, "a transaction that XA PREPARE left open was rolled back here"},
	{applier, either, 1440, "", OtherOutcome, listed, "a transaction with the same XID is prepared here already"},
	{applier, mysql, 3648, "", OtherOutcome, observed, "a JSON value to change in part is another one here"},
	{applier, mysql, 3725, "", OtherOutcome, listed, "a definition was changed here, and not at the source"},
	{applier, mysql, 13119, "", LostEvents, observed, "the source's log lacks transactions, and says so"},
	{applier, mariadb, 1590, "", LostEvents, observed, "the source's log lacks transactions, and says so"},

	{applier, mariadb, 1950, "", Errant, observed, "this server has written under the source's next number (gtid_strict_mode)"},
}
