//! Twenty bugs that [Sieve](https://github.com/sieve-project/sieve) has found in others' operators, from its
//! `docs/bugs.md`. Each is named after its report.

// Intermediate states: cass-1023, casskop-370, psmdb-578, pxc-897, nifikop-49, rabbitmq-782.
// Stale states: cass-559, cassandra-402, cassandra-407, casskop-321, eck-5249, psmdb-433, rabbitmq-648,
// rabbitmq-653, yugabyte-36, zookeeper-314.
// Unobserved states: cassandra-398, casskop-342, rabbitmq-758, yugabyte-39.
