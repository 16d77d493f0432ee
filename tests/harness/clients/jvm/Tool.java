package harness;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.common.utils.Exit;

/** Runs a Kafka command-line tool inside this JVM, with its own standard streams and static state. */
final class Tool {
    /** The result of a tool invocation. Exit code -1 means that it timed out. */
    record Output(int exit, String out, String err, double seconds) {}

    /** Thrown instead of exiting the JVM when the tool calls Exit.exit or Exit.halt. */
    private static final class ExitCalled extends ThreadDeath {}

    static Output run(String type, List<String> arguments, String stdin, long limitMs) throws Exception {
        InputStream in = System.in;
        PrintStream out = System.out, err = System.err;
        long began = System.nanoTime();
        ByteArrayOutputStream stdout = new ByteArrayOutputStream(), stderr = new ByteArrayOutputStream();
        AtomicReference<Integer> code = new AtomicReference<>();
        List<Runnable> hooks = new CopyOnWriteArrayList<>();
        Exit.Procedure ends = (status, message) -> {
            if (message != null) {
                System.err.println(message);
            }
            if (code.compareAndSet(null, status)) {
                // A tool may catch and print ExitCalled. After a real exit, only its shutdown hooks could print.
                hooks.addAll(0, List.of(restorer(stdout), restorer(stderr)));
            }
            throw new ExitCalled();
        };
        Exit.setExitProcedure(ends);
        Exit.setHaltProcedure(ends);
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        System.setIn(new ByteArrayInputStream(stdin.getBytes(StandardCharsets.UTF_8)));
        System.setOut(new PrintStream(stdout, true, StandardCharsets.UTF_8));
        System.setErr(new PrintStream(stderr, true, StandardCharsets.UTF_8));
        try {
            Thread thread = new Thread(() -> call(type, arguments, code, hooks), "tool");
            thread.setDaemon(true);
            thread.start();
            thread.join(limitMs);
            if (thread.isAlive()) {
                for (StackTraceElement frame : thread.getStackTrace()) {
                    System.err.println("still at " + frame);
                }
                code.set(-1);
                thread.interrupt();
                thread.join(5000);
            }
        } finally {
            System.setIn(in);
            System.setOut(out);
            System.setErr(err);
        }
        int exit = code.get() == null ? 0 : code.get();
        double seconds = (System.nanoTime() - began) / 1e9;
        return new Output(exit, text(stdout), text(stderr), seconds);
    }

    /** Returns an action that removes whatever is written to the stream from now on. */
    private static Runnable restorer(ByteArrayOutputStream stream) {
        byte[] written = stream.toByteArray();
        return () -> {
            stream.reset();
            stream.writeBytes(written);
        };
    }

    private static String text(ByteArrayOutputStream stream) {
        return stream.toString(StandardCharsets.UTF_8);
    }

    private static void call(String type, List<String> arguments, AtomicReference<Integer> code,
            List<Runnable> hooks) {
        try (URLClassLoader fresh = new FreshTools()) {
            Thread.currentThread().setContextClassLoader(fresh);
            try {
                Class.forName(type, true, fresh).getMethod("main", String[].class)
                    .invoke(null, (Object) arguments.toArray(new String[0]));
            } finally {
                hooks.forEach(Runnable::run); // Run the shutdown hooks, as the JVM would on exit.
            }
        } catch (InvocationTargetException thrown) {
            if (!(thrown.getCause() instanceof ExitCalled)) {
                // Treat an uncaught exception as the java launcher does: print it and exit with 1.
                thrown.getCause().printStackTrace();
                code.compareAndSet(null, 1);
            }
        } catch (Exception thrown) {
            thrown.printStackTrace();
            code.compareAndSet(null, 1);
        }
    }

    /** Reloads the tool classes so that no static state survives a call. The client classes stay shared. */
    private static final class FreshTools extends URLClassLoader {
        FreshTools() throws Exception {
            super(classPath(), Tool.class.getClassLoader());
        }

        private static URL[] classPath() throws Exception {
            List<URL> urls = new ArrayList<>();
            for (String entry : System.getProperty("java.class.path").split(":")) {
                if (entry.contains("kafka-tools-") || entry.contains("kafka_2.")) {
                    urls.add(Path.of(entry).toUri().toURL());
                }
            }
            return urls.toArray(new URL[0]);
        }

        @Override
        protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
            if (!name.startsWith("org.apache.kafka.tools.") && !name.startsWith("kafka.")) {
                return super.loadClass(name, resolve);
            }
            synchronized (getClassLoadingLock(name)) {
                Class<?> loaded = findLoadedClass(name);
                if (loaded == null) {
                    try {
                        loaded = findClass(name);
                    } catch (ClassNotFoundException elsewhere) {
                        return super.loadClass(name, resolve);
                    }
                }
                return loaded;
            }
        }
    }
}
