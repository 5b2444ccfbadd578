// Prints what the current TypeScript library lacks of a released one. Arguments: the directories of both packages.
//
// Assigning one package's types to the other's would not do: classes with private fields never match, and the removal of
// an optional property always does. So this walks both APIs with the compiler, and assigns only the types at the leaves.
import { createRequire } from "node:module";

const packages = process.argv.slice(2);
const ts = createRequire(`${packages[1]}/`)("typescript");
const { config } = ts.readConfigFile(`${packages[1]}/tsconfig.json`, ts.sys.readFile);
const { options } = ts.parseJsonConfigFileContent(config, ts.sys, packages[1]);
const entries = packages.map((directory) => `${directory}/src/index.ts`);
const program = ts.createProgram(entries, { ...options, typeRoots: [`${packages[1]}/node_modules/@types`] });
const checker = program.getTypeChecker();

const isOurs = (symbol) => symbol?.declarations?.some((node) => !node.getSourceFile().fileName.includes("/node_modules/"));
const isOptional = (symbol) => Boolean(symbol.flags & ts.SymbolFlags.Optional);
const alternatives = (type) => (type.isUnion() ? type.types : [type]);
const hasOurMembers = (type) => type.isIntersection() || (type.flags & ts.TypeFlags.Object && isOurs(type.symbol));

/** Private fields and properties with symbols as keys are internal. */
function properties(type) {
  const visible = type.getProperties().filter((each) => !/^(#|__@|prototype$)/.test(each.name));
  return new Map(visible.map((each) => [each.name, each]));
}

/** `isInput` says that programs supply the value, so its type may widen. Otherwise it may narrow. */
function compare(path, old, current, isInput, parents) {
  if (old === current || (old.isTypeParameter() && current.isTypeParameter())) return [];
  const changed = [`${path}: changed from ${checker.typeToString(old)} to ${checker.typeToString(current)}`];
  if (old.isUnion() || current.isUnion()) {
    const [supplied, accepted] = (isInput ? [old, current] : [current, old]).map(alternatives);
    const breaks = (one, other) => compare(path, ...(isInput ? [one, other] : [other, one]), isInput, parents);
    return supplied.every((one) => accepted.some((other) => breaks(one, other).length === 0)) ? [] : changed;
  }
  if (old.flags & current.flags & ts.TypeFlags.Substitution) return compare(path, old.baseType, current.baseType, isInput, parents);
  if (hasOurMembers(old) && hasOurMembers(current)) {
    const declared = old.target ?? old;
    return parents.includes(declared) ? [] : [...compareMembers(path, old, current, isInput, [...parents, declared])];
  }
  if (old.target && old.target === current.target) {
    const [before, after] = [old, current].map((type) => checker.getTypeArguments(type));
    return before.flatMap((type, index) => compare(path, type, after[index], isInput, parents));
  }
  return checker.isTypeAssignableTo(...(isInput ? [old, current] : [current, old])) ? [] : changed;
}

function* compareMembers(path, old, current, isInputPosition, parents) {
  // Only the library implements its classes, even where a program passes an instance back.
  const isInput = isInputPosition && !(old.symbol?.flags & ts.SymbolFlags.Class);
  const [before, after] = [old, current].map(properties);
  for (const [name, symbol] of before) {
    if (!after.has(name)) yield `${path}.${name}: removed`;
    else yield* compare(`${path}.${name}`, checker.getTypeOfSymbol(symbol), checker.getTypeOfSymbol(after.get(name)), isInput, parents);
  }
  for (const [name, symbol] of after) {
    if (isInput && !before.has(name) && !isOptional(symbol)) yield `${path}.${name}: new and required`;
  }
  for (const kind of [ts.SignatureKind.Call, ts.SignatureKind.Construct]) {
    for (const signature of checker.getSignaturesOfType(old, kind)) {
      const overloads = checker.getSignaturesOfType(current, kind);
      const breaks = overloads.map((other) => [...compareSignatures(path, signature, other, isInput, parents)]);
      yield* breaks.sort((one, other) => one.length - other.length)[0] ?? [`${path}: no longer callable`];
    }
  }
}

function* compareSignatures(path, old, current, isInput, parents) {
  const required = ({ parameters }) => parameters.filter((each) => !checker.isOptionalParameter(each.valueDeclaration)).length;
  if (!isInput && required(current) > required(old)) yield `${path}: needs more arguments`;
  for (const [index, parameter] of old.parameters.entries()) {
    const [name, other] = [`${path}(${parameter.name})`, current.parameters[index]];
    if (!other) yield `${name}: removed`;
    else yield* compare(name, checker.getTypeOfSymbol(parameter), checker.getTypeOfSymbol(other), !isInput, parents);
  }
  yield* compare(`${path}()`, old.getReturnType(), current.getReturnType(), isInput, parents);
}

const [old, current] = entries.map((entry) => checker.getSymbolAtLocation(program.getSourceFile(entry)));
const removed = checker.getExportsOfModule(old).filter(({ name }) => !checker.tryGetMemberInModuleExports(name, current));
// The exported values lead to all exported types, and show whether each is an input.
const changes = compareMembers("weir-queue", checker.getTypeOfSymbol(old), checker.getTypeOfSymbol(current), false, []);
for (const line of new Set([...removed.map(({ name }) => `weir-queue.${name}: removed`), ...changes])) console.log(line);
