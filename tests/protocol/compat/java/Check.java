package compat;

import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;

/** Marks a test method: `static void nameThatStatesTheClaim(World world) throws Exception`. */
@Retention(RetentionPolicy.RUNTIME)
@interface Check {
    /** An API that the test requires. The Python runner skips the test if the cluster does not serve it. */
    String needs() default "";
}
