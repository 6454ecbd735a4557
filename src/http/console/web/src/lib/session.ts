import { createContext } from "preact";
import { useContext } from "preact/hooks";

/** Why this caller gets no records and changes, or null. */
export const Restriction = createContext<string | null>(null);

export const useRestriction = () => useContext(Restriction);
