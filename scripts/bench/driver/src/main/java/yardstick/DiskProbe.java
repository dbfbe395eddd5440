package yardstick;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.concurrent.ThreadLocalRandom;
import org.HdrHistogram.Histogram;

/** Measures the disk by repeatedly writing one block and calling fdatasync. Needs no server. */
final class DiskProbe implements Scenario {
    private final Common common;
    private final Path folder;
    private final int size;
    private final long preallocate;

    DiskProbe(Options options) {
        common = Common.read(options);
        folder = Path.of(options.required("dir"));
        size = (int) options.bytes("size", "4KiB");
        preallocate = options.bytes("preallocate", "0");
    }

    @Override
    public Result run(Target target) throws IOException {
        Path file = Files.createTempFile(folder, "yardstick", ".probe");
        try (FileChannel channel = FileChannel.open(file, StandardOpenOption.WRITE)) {
            fillWithZeros(channel);
            byte[] bytes = new byte[size];
            ThreadLocalRandom.current().nextBytes(bytes);
            ByteBuffer block = ByteBuffer.allocateDirect(size).put(bytes);
            Histogram latency = new Histogram(3);
            Window window = common.openWindow();
            for (long position = 0; window.isOpen(); position += size) {
                if (preallocate > 0 && position + size > preallocate) {
                    position = 0;
                }
                long begin = System.nanoTime();
                channel.write(block.rewind(), position);
                channel.force(false);
                long end = System.nanoTime();
                if (window.counts(end)) {
                    latency.recordValue(end - begin);
                }
            }
            return new Result().rate("syncs_per_s", latency.getTotalCount() / window.measuredSeconds()).latency("sync", latency);
        } finally {
            Files.delete(file);
        }
    }

    /** Fills the file in advance, so that a sync does not have to record a new size or new blocks. */
    private void fillWithZeros(FileChannel channel) throws IOException {
        ByteBuffer zeros = ByteBuffer.allocateDirect(1 << 20);
        for (long written = 0; written < preallocate; written += zeros.capacity()) {
            channel.write(zeros.rewind(), written);
        }
        channel.force(true);
    }
}
