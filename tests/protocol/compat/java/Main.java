package compat;

import harness.Host;

/** Serves the checks of this package, by the name CLASS.METHOD, and Kafka's tools. */
public final class Main {
    public static void main(String[] args) throws Exception {
        World world = new World(args[0]);
        Host.serve(name -> {
            String[] parts = name.split("\\.");
            Class.forName("compat." + parts[0]).getDeclaredMethod(parts[1], World.class).invoke(null, world);
        });
    }
}
