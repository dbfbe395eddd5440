package yardstick;

import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.concurrent.ThreadLocalRandom;

/**
 * The outcome of each of one producer's transactions, which are numbered from 0.
 * Each record carries the numbers that identify it, so that a reader can compare the log with this ledger.
 */
final class TxnLedger {
    /** Producer number, transaction number, number within the transaction. */
    static final int HEADER_BYTES = 3 * Integer.BYTES;

    final int producer;
    final BitSet committed = new BitSet();
    final BitSet aborted = new BitSet();
    int transactions;

    TxnLedger(int producer) {
        this.producer = producer;
    }

    /** Returns a record's value: its numbers, then bytes that do not compress. */
    byte[] value(int transaction, int record, int size) {
        byte[] value = new byte[size];
        ThreadLocalRandom.current().nextBytes(value);
        ByteBuffer.wrap(value).putInt(producer).putInt(transaction).putInt(record);
        return value;
    }

    /** Counts the transactions that ended with an error. Each may be visible completely or not at all. */
    int unknown() {
        return transactions - committed.cardinality() - aborted.cardinality();
    }
}
