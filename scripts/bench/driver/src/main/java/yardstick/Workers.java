package yardstick;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.IntFunction;

/** The threads of one scenario. Closing it interrupts them. */
final class Workers implements AutoCloseable {
    private final ExecutorService threads = Executors.newCachedThreadPool(task -> {
        Thread thread = new Thread(task, "yardstick-worker");
        thread.setDaemon(true);
        return thread;
    });

    <T> Future<T> start(Callable<T> task) {
        return threads.submit(task);
    }

    /** Starts {@code count} workers, each made from its number. */
    <T> List<Future<T>> start(int count, IntFunction<Callable<T>> worker) {
        List<Future<T>> started = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            started.add(start(worker.apply(i)));
        }
        return started;
    }

    /** Returns the worker's result, or throws its exception. */
    static <T> T await(Future<T> worker) throws Exception {
        try {
            return worker.get();
        } catch (ExecutionException e) {
            throw e.getCause() instanceof Exception cause ? cause : e;
        }
    }

    static <T> List<T> await(List<Future<T>> workers) throws Exception {
        List<T> results = new ArrayList<>();
        for (Future<T> worker : workers) {
            results.add(await(worker));
        }
        return results;
    }

    @Override
    public void close() {
        threads.shutdownNow();
    }
}
